// Package presence lets other instances see that a process has died, so that they need not wait for its leases and
// membership records to expire.
//
//   - A process keeps one connection for each pool of a pgxstore, with an advisory lock that PostgreSQL frees as soon
//     as the process ends.
//   - While it has the lock, it says so in its leases and membership records. That is a [Promise]. Whatever has no
//     promise must expire, so older releases and other stores need no special case.
//   - An instance that finds a promised lock free twice, [ReconnectTime] apart, treats the lease or record as expired.
//   - That is only a guess, because a live process can lose its connection. So a process promises nothing for work that
//     the lease's token does not fence: a handler without transactions, or a patch.
//
// The keys of the lock and the ways in which a promise is written are stored formats.
package presence

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// Class is the first key of the advisory lock. The second is Promise.Key.
	Class = "1702063220"
	// ReconnectTime is how long a live process has to get its lock back.
	ReconnectTime = 500 * time.Millisecond
)

// Promise says that a process holds a lock for as long as it lives. The zero value promises nothing.
type Promise struct {
	// Key is random for each pool. If two processes draw the same key, the leases of one merely have to expire.
	Key uint16
	// At is a time at which the process had the lock, in Unix milliseconds by the database's clock.
	At int64
}

// IsMade reports whether p promises anything.
func (p Promise) IsMade() bool { return p.At > 0 }

// lookQuery returns a time and those of the given keys whose lock is free. The time is the server's start, or that of
// the last commit which it has replayed as a replica.
//
// It tries each lock, because a query of pg_locks would copy all locks of the server while it blocks their use. It
// unlocks in the same expression, so it works behind a pooler.
//
// The partitions of a dead process are all looked at in the same moment, so one look can find the lock taken by another.
// Only a look takes it exclusively, which shows that it was free. If that look has just ended, a second try succeeds.
// In the rare case that this fails too, the takeover needs another poll.
const lookQuery = `SELECT
	(extract(epoch FROM greatest(pg_postmaster_start_time(), pg_last_xact_replay_timestamp())) * 1000)::bigint,
	coalesce(string_agg(key, ','), '')
	FROM unnest(string_to_array($1::text, ',')) AS key
	WHERE CASE WHEN pg_try_advisory_lock` + lockArgs + ` THEN pg_advisory_unlock` + lockArgs + `
		WHEN NOT pg_try_advisory_lock_shared` + lockArgs + ` THEN true
		WHEN NOT pg_advisory_unlock_shared` + lockArgs + ` THEN false
		WHEN pg_try_advisory_lock` + lockArgs + ` THEN pg_advisory_unlock` + lockArgs + `
		ELSE false END`

const lockArgs = `(` + Class + `, key::int)`

// QueryRow runs a query in PostgreSQL and scans its first row.
type QueryRow func(query string, args []any, into ...any) error

// Look returns the promises whose lock is free at this moment. It makes one query, even if there are no promises.
//
// It leaves out promises from before a restart or a failover of the database. Those free all locks at once, and a live
// process may need much longer than ReconnectTime to find the server again. It cannot see that PostgreSQL has recovered
// from the crash of one of its own processes, but that closes all connections, and the server keeps its address.
func Look(queryRow QueryRow, promises ...Promise) (broken []Promise, _ error) {
	keys := make([]string, len(promises))
	for i, p := range promises {
		keys[i] = strconv.Itoa(int(p.Key))
	}

	var recovered int64
	var free string
	err := queryRow(lookQuery, []any{strings.Join(keys, ",")}, &recovered, &free)
	if err != nil {
		return nil, err
	}

	freeKeys := strings.Split(free, ",")
	for i, p := range promises {
		if p.At > recovered && slices.Contains(freeKeys, keys[i]) {
			broken = append(broken, p)
		}
	}
	return broken, nil
}
