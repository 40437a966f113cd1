package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/sqltx"
	"github.com/goeventstore/eventstore/listener"
)

// Acquire implements [listener.Leaser]. The returned lease is also a [listener.TxStore] for *sql.Tx.
func (s *Store) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	if err := s.checkName(name); err != nil {
		return nil, err
	}
	var seen row        // the last row with another token or expiry time
	var since time.Time // when it was first seen
	for {
		r, err := s.lookAt(ctx, name)
		if err != nil {
			return nil, s.wrap(ctx, name, err)
		}
		if r.token != seen.token || r.expires != seen.expires {
			seen, since = r, time.Now()
		}
		if r.isFree() || r.isAbandoned(since) || r.isReclaimable(ctx, owner) {
			l, err := s.tryAcquire(ctx, name, owner, ttl, &r)
			if l != nil || err != nil {
				return l, s.wrap(ctx, name, err)
			}
			continue // another instance was first
		}
		left := time.Duration(r.expires-r.now) * time.Millisecond
		listener.ReportLeaseOwner(ctx, r.owner, time.Now().Add(left))
		if err := pause.For(ctx, min(left, max(ttl/10, time.Millisecond))); err != nil {
			return nil, s.wrap(ctx, name, err)
		}
	}
}

// lookAt reads the row of a checkpoint without locking it. If there is none, it returns that of a free lease.
func (s *Store) lookAt(ctx context.Context, name string) (r row, err error) {
	err = s.tx.Do(ctx, 0, func(tx *sql.Tx) error {
		r = row{}
		if err := r.scan(tx.QueryRowContext(ctx, s.look, name)); !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		return nil
	})
	return r, err
}

// tryAcquire acquires the lease if it is free, expired or reclaimable, or if its row is still the same as seen. Otherwise
// it returns nil.
func (s *Store) tryAcquire(ctx context.Context, name, owner string, ttl time.Duration, seen *row) (listener.Lease, error) {
	var l *lease
	err := s.tx.Do(ctx, sqltx.IdleLimit, func(tx *sql.Tx) error {
		l = nil
		r, err := s.lockRow(ctx, tx, name)
		if err != nil || !r.isFree() && !r.isReclaimable(ctx, owner) && (r.token != seen.token || r.expires != seen.expires) {
			return err
		}
		// If the row was deleted, the token must still differ from earlier ones. So it begins with the time and a
		// random part.
		token := max(r.token+1, r.now<<16|rand.Int64N(1<<16)) // #nosec G404 -- the token is not a secret
		l = &lease{store: s, name: name, ttl: max(ttl, time.Millisecond), token: token}
		_, err = tx.ExecContext(ctx, s.acquire, ownerWithTTL(owner, l.ttl), l.token, l.ttl.Milliseconds(), name)
		return err
	})
	if err != nil || l == nil {
		return nil, err
	}
	return l, nil
}

// ownerWithTTL returns the text that is stored as the owner of a lease. The expiry time alone does not say how long the
// lease is.
func ownerWithTTL(owner string, ttl time.Duration) string {
	return fmt.Sprintf("%s (lease of %v)", owner, ttl)
}

var storedTTL = regexp.MustCompile(`\(lease of ([^ ()]+)\)$`)

// isReclaimable reports whether owner has the lease, and the caller of Acquire asks to take it over.
func (r *row) isReclaimable(ctx context.Context, owner string) bool {
	stored := r.owner
	if at := storedTTL.FindStringIndex(stored); at != nil {
		stored = strings.TrimSuffix(stored[:at[0]], " ")
	}
	return stored == owner && listener.MayReclaimLease(ctx)
}

// isAbandoned reports whether nobody has renewed the lease for its whole time, although it expires later by the clock
// of the database. That clock was set back, or the lease would have expired. since is the time since when the row is
// the same. A lease of an older version of this package has no stored time, and is never abandoned.
func (r *row) isAbandoned(since time.Time) bool {
	found := storedTTL.FindStringSubmatch(r.owner)
	if found == nil {
		return false
	}
	ttl, err := time.ParseDuration(found[1])
	return err == nil && time.Since(since) > ttl
}

// lease is a lease of a Store, and the store of the instance that has acquired it.
type lease struct {
	store     *Store
	name      string
	ttl       time.Duration
	token     int64
	activeTxs atomic.Int32 // transactions that have locked the row, so that no other instance can acquire the lease
}

var (
	_ listener.Lease            = (*lease)(nil)
	_ listener.TxStore[*sql.Tx] = (*lease)(nil)
)

func (l *lease) check(name string) error {
	if name != l.name {
		return fmt.Errorf("sqlstore: %w: the lease is for %q, not for %q", eventstore.ErrArgument, l.name, name)
	}
	return nil
}

func (l *lease) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := l.check(name); err != nil {
		return eventstore.Checkpoint{}, err
	}
	return l.store.Load(ctx, name)
}

func (l *lease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := l.check(name); err != nil {
		return err
	}
	saveID := l.store.idWriter(ctx, name, listener.CheckpointID(ctx))
	return l.change(ctx, saveID, l.store.saveWithLease, at.String(), l.ttl.Milliseconds(), name, l.token)
}

func (l *lease) Renew(ctx context.Context) error {
	if l.activeTxs.Load() > 0 {
		return nil // Renew would wait for the transaction, which protects the lease until it ends
	}
	return l.change(ctx, nil, l.store.renew, l.ttl.Milliseconds(), l.name, l.token)
}

func (l *lease) Release(ctx context.Context) error {
	return l.change(ctx, nil, l.store.release, l.name, l.token)
}

// change changes the row if it still has the token of this lease. See Store.exec for then.
func (l *lease) change(ctx context.Context, then func(*sql.Tx) error, statement string, args ...any) error {
	changed, err := l.store.exec(ctx, min(l.ttl, sqltx.IdleLimit), then, statement, args...)
	if err == nil && changed == 0 {
		err = listener.ErrFenced
	}
	return l.store.wrap(ctx, l.name, err)
}

func (l *lease) InTx(ctx context.Context, name string, do func(tx *sql.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if err := l.check(name); err != nil {
		return err
	}
	s, isActive := l.store, false
	defer func() {
		if isActive {
			l.activeTxs.Add(-1)
		}
	}()
	check := func(r *row) error {
		if r.token != l.token || r.expires == 0 {
			return listener.ErrFenced
		}
		if !isActive {
			isActive = true
			l.activeTxs.Add(1)
		}
		return nil
	}
	return s.inTx(ctx, name, l.ttl, check, do, func(tx *sql.Tx, next string) error {
		_, err := tx.ExecContext(ctx, s.saveWithLease, next, l.ttl.Milliseconds(), name, l.token)
		return err
	})
}
