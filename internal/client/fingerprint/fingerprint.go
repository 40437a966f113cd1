// Package fingerprint has the types for checking that the server still has a record that was read earlier, and so that
// its history has not changed. The root package implements the check and runs it in its reader, and
// internal/app/history runs it for checkpoints. C is always eventstore.Checkpoint, which this layer cannot import.
package fingerprint

import (
	"bytes"
	"context"
	"strings"
	"time"

	"github.com/google/uuid"
)

// Fingerprint identifies a record of a stream or of $all. The zero value identifies none.
type Fingerprint[C any] struct {
	At C         // the checkpoint at the record
	ID uuid.UUID // the ID of the record itself, even if it is a link
	// Target is the ID of a link's target. It takes precedence over the link's own ID, because a projection that
	// rewrites a lost link gives it a new ID, and a program may derive the ID of a link from its number.
	Target  uuid.UUID
	Created int64 // the time of the record in Unix milliseconds; if 0, a missing record of $all counts as Gone
	IsLarge bool  // the record or its target has at least LargeRecord bytes

	// Projection and Epoch are the ID and epoch of the projection that has written the record of a stream, if any. Only
	// package history sets them.
	Projection, Epoch int
}

// LargeRecord is the size from which records are checked one at a time. Hundreds of smaller records fit into the send
// queue of a server.
const LargeRecord = 16 << 10

// IsZero reports whether the fingerprint identifies no record.
func (m *Fingerprint[C]) IsZero() bool { return m.ID == uuid.Nil }

// SetTarget records the ID of a link's target, and sets IsLarge if the target's size is at least LargeRecord. link is
// the data of the link. It does nothing for a link to a negative event number.
func (m *Fingerprint[C]) SetTarget(link []byte, id uuid.UUID, size int) {
	// Ignore a link (a pointer to another event) whose event number is negative. -1 means "the latest event", so what
	// it points to keeps changing.
	if bytes.HasPrefix(bytes.TrimSpace(link), []byte("-")) {
		return
	}
	m.Target = id
	m.IsLarge = m.IsLarge || size >= LargeRecord
}

// SetCreated records the time of a record of $all, unless some servers hide its stream there. Such a record can be
// missing although it is neither scavenged nor lost. See docs/maintainers/protocol.md, "Streams that `$all` hides".
func (m *Fingerprint[C]) SetCreated(stream string, created time.Time) {
	mayBeHidden := stream == "$epoch-information" || strings.HasPrefix(stream, "$persistentsubscription-$all::")
	if !mayBeHidden {
		m.Created = created.UnixMilli()
	}
}

// CheckResult is the result of comparing a fingerprint with the server.
type CheckResult int

// The verdicts.
const (
	Unknown   CheckResult = iota // the fingerprint was not compared, or the read has failed
	Same                         // the server has the record that the fingerprint identifies
	Gone                         // the record was truncated, deleted, scavenged or expired; also for the zero value
	Unreached                    // the stream ends before the record; the node may be a lagging follower: ask later
	Changed                      // the position holds another record, or is in the middle of a record
)

// A follower, or a leader that was just elected, may not have the last events yet. So a fingerprint that is Unreached
// is checked again after each LagPause, and counts as lost after LagTimeout.
const (
	LagTimeout = 10 * time.Second
	LagPause   = 250 * time.Millisecond
)

// Holds reports whether a reader may continue after the fingerprint.
func (v CheckResult) Holds() bool { return v == Same || v == Gone }

// Checker is implemented by the result of private.NewPager.
type Checker[C any] interface {
	// Check compares a fingerprint with the server. That takes one request if the record is there. With Changed, the
	// error matches eventstore.ErrHistoryChanged. With any other error the result is Unknown. For a fingerprint without
	// an ID, only the position is checked.
	Check(ctx context.Context, m Fingerprint[C]) (CheckResult, error)
	// Resume makes the first Read the continuation of a read that has returned the record of m on a connection.
	Resume(m Fingerprint[C], connection int64)
}
