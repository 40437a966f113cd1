package storetest

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// fault is a mistake that the author of a store could make.
type fault string

const (
	none              fault = "none"
	renewWaits        fault = "Renew waits for the transaction"
	renewDoesNothing  fault = "Renew does nothing"
	commitKeepsExpiry fault = "a commit does not renew the lease"
	noFence           fault = "the token is not checked"
	removeResetsToken fault = "Remove resets the token"
	neverReclaims     fault = "Acquire never reclaims"
	alwaysReclaims    fault = "the same owner always reclaims"
	cachedLoad        fault = "a lease loads its own last save"
	noIDs             fault = "IDs are not kept"
	idAlwaysWritten   fault = "InTx replaces the ID of an unchanged checkpoint"
	errorReplaced     fault = "the error of do is replaced"
	noRollback        fault = "effects are not rolled back"
	readsBeforeLock   fault = "InTx reads the checkpoint before it locks"
	noSuffixes        fault = "every suffix is dropped"
	txDropsSuffix     fault = "InTx drops the suffix"
	contextHidden     fault = "the error of the context is replaced"
	contextIgnored    fault = "the wait for the lock ignores the context"
)

type (
	values = map[string]string
	txFunc = func(values, eventstore.Checkpoint) (eventstore.Checkpoint, error)
)

// store resembles a database with one writer at a time. It is correct except for its fault.
type store struct {
	fault     fault
	latency   time.Duration
	givesUp   bool // Acquire fails when it has waited for a transaction for a third of ttl
	testEnded <-chan struct{}
	writer    chan struct{} // holds a value during a change
	values    values        // guarded by writer
	rows      sync.Map      // a row for each name
}

type row struct {
	at        *eventstore.Checkpoint
	id, owner string
	token     int
	expires   time.Time // zero if the lease is free
}

func newStore(t *testing.T, f fault) *store {
	t.Helper()
	return &store{fault: f, testEnded: t.Context().Done(), writer: make(chan struct{}, 1), values: values{}}
}

func (s *store) row(name string) row {
	stored, _ := s.rows.Load(name)
	r, _ := stored.(row)
	return r
}

// change stores the changes that do makes to a row, unless it fails.
func (s *store) change(ctx context.Context, name string, do func(*row) error) error {
	time.Sleep(s.latency)
	ended := ctx.Done()
	switch {
	case ctx.Err() != nil && s.fault == contextHidden:
		return errors.New("interrupted")
	case ctx.Err() != nil:
		return ctx.Err()
	case s.fault == contextIgnored:
		ended = s.testEnded
	}
	select {
	case s.writer <- struct{}{}:
		defer func() { <-s.writer }()
	case <-ended:
		return ctx.Err()
	}
	r := s.row(name)
	if err := do(&r); err != nil {
		return err
	}
	s.rows.Store(name, r)
	return nil
}

func (s *store) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	time.Sleep(s.latency)
	r := s.row(name)
	if r.at == nil {
		return eventstore.Checkpoint{}, listener.ErrNoCheckpoint
	}
	if s.fault != noIDs {
		listener.ReportCheckpointID(ctx, r.id)
	}
	return *r.at, nil
}

func (s *store) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return s.change(ctx, name, func(r *row) error {
		if s.fault == noSuffixes {
			at = checkpoints.WithoutSuffix(at)
		}
		r.at, r.id = &at, listener.CheckpointID(ctx)
		return nil
	})
}

func (s *store) Remove(ctx context.Context, name string) error {
	return s.change(ctx, name, func(r *row) error {
		r.at, r.id = nil, ""
		if s.fault == removeResetsToken {
			r.token = 0
		}
		return nil
	})
}

func (s *store) InTx(ctx context.Context, name string, do txFunc) error {
	unlocked := s.row(name)
	return s.change(ctx, name, func(r *row) error {
		if s.fault == readsBeforeLock {
			*r = unlocked
		}
		return s.transact(ctx, r, do)
	})
}

func (s *store) transact(ctx context.Context, r *row, do txFunc) error {
	tx := maps.Clone(s.values)
	if s.fault == noRollback {
		tx = s.values
	}
	var at eventstore.Checkpoint
	if r.at != nil {
		at = *r.at
	}
	next, err := do(tx, at)
	if s.fault == txDropsSuffix || s.fault == noSuffixes {
		next = checkpoints.WithoutSuffix(next)
	}
	switch {
	case err != nil && s.fault == errorReplaced:
		return errors.New("rolled back")
	case err != nil:
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	case next != at || s.fault == idAlwaysWritten:
		r.id = listener.CheckpointID(ctx)
	}
	r.at, s.values = &next, tx
	return nil
}

var errHeld = errors.New("the lease is held")

func (s *store) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	mayReclaim := listener.MayReclaimLease(ctx) && s.fault != neverReclaims
	mayReclaim = mayReclaim || s.fault == alwaysReclaims
	l := &lease{store: s, name: name, ttl: ttl}
	timeout := long
	if s.givesUp {
		timeout = ttl / 3
	}
	for {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := s.change(attempt, name, func(r *row) error {
			reclaims := mayReclaim && r.owner == owner
			if time.Now().Before(r.expires) && !reclaims {
				return errHeld
			}
			l.token = r.token + 1
			r.token, r.owner, r.expires = l.token, owner, time.Now().Add(ttl)
			return nil
		})
		cancel()
		if !errors.Is(err, errHeld) {
			return l, err
		}
		if err := pause.For(ctx, ttl/10); err != nil {
			return nil, err
		}
	}
}

type lease struct {
	*store
	name  string
	ttl   time.Duration
	token int

	mu     sync.Mutex
	isInTx bool
	saved  *eventstore.Checkpoint
}

// fenced is store.change if the lease is valid.
func (l *lease) fenced(ctx context.Context, name string, do func(*row) error) error {
	if name != l.name {
		return eventstore.ErrArgument
	}
	return l.change(ctx, name, func(r *row) error {
		isLost := r.token != l.token || r.expires.IsZero()
		if isLost && l.fault != noFence {
			return listener.ErrFenced
		}
		return do(r)
	})
}

func (l *lease) locked(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *lease) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	var saved *eventstore.Checkpoint
	l.locked(func() { saved = l.saved })
	if saved != nil && l.fault == cachedLoad {
		return *saved, nil
	}
	return l.store.Load(ctx, name)
}

func (l *lease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return l.fenced(ctx, name, func(r *row) error {
		l.locked(func() { l.saved = &at })
		r.at, r.id, r.expires = &at, listener.CheckpointID(ctx), time.Now().Add(l.ttl)
		return nil
	})
}

func (l *lease) InTx(ctx context.Context, name string, do txFunc) error {
	return l.fenced(ctx, name, func(r *row) error {
		l.locked(func() { l.isInTx = true })
		defer l.locked(func() { l.isInTx = false })
		err := l.transact(ctx, r, do)
		if l.fault != commitKeepsExpiry {
			r.expires = time.Now().Add(l.ttl)
		}
		return err
	})
}

func (l *lease) Renew(ctx context.Context) error {
	var isProtected bool
	l.locked(func() { isProtected = l.isInTx && l.fault != renewWaits })
	if isProtected || l.fault == renewDoesNothing {
		return nil
	}
	return l.fenced(ctx, l.name, func(r *row) error {
		r.expires = time.Now().Add(l.ttl)
		return nil
	})
}

func (l *lease) Release(ctx context.Context) error {
	return l.fenced(ctx, l.name, func(r *row) error {
		r.expires = time.Time{}
		return nil
	})
}
