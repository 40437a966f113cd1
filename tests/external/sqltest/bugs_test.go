package sqltest

import (
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// bug is a mistake that a test plants in a store, to show that it would find it.
type bug string

const (
	noBug        bug = ""
	savesApart   bug = "commits the rows before their checkpoint"
	hidesSetback bug = "hides that the checkpoint went back"
)

// buggyStore adds a bug to a store and to its leases.
type buggyStore[T any] struct {
	listener.TxStore[T]
	bug    bug
	newest *newestCheckpoint
}

type buggyLeaser[T any] struct {
	buggyStore[T]
	leaser listener.Leaser
}

type buggyLease[T any] struct {
	buggyStore[T]
	lease listener.Lease
}

func newBuggyStore[T any](s leasingStore[T], b bug) buggyLeaser[T] {
	return buggyLeaser[T]{buggyStore[T]{s, b, new(newestCheckpoint)}, s}
}

func (s buggyLeaser[T]) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	l, err := s.leaser.Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return buggyLease[T]{buggyStore[T]{l.(listener.TxStore[T]), s.bug, s.newest}, l}, nil
}

func (l buggyLease[T]) Renew(ctx context.Context) error   { return l.lease.Renew(ctx) }
func (l buggyLease[T]) Release(ctx context.Context) error { return l.lease.Release(ctx) }

func (s buggyStore[T]) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	at, err := s.TxStore.Load(ctx, name)
	if err == nil && s.bug == hidesSetback {
		at = s.newest.see(at)
	}
	return at, err
}

func (s buggyStore[T]) InTx(ctx context.Context, name string, do func(T, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	var next eventstore.Checkpoint
	err := s.TxStore.InTx(ctx, name, func(tx T, at eventstore.Checkpoint) (_ eventstore.Checkpoint, err error) {
		if s.bug == hidesSetback {
			next, err = do(tx, s.newest.see(at))
			return next, err
		}
		next, err = do(tx, at)
		return at, err
	})
	if err != nil {
		return err
	}
	if s.bug == hidesSetback {
		s.newest.see(next)
		return nil
	}
	time.Sleep(5 * time.Millisecond) // gives another listener, or a kill, time
	return s.Save(ctx, name, next)
}

type newestCheckpoint struct {
	mu sync.Mutex
	at eventstore.Checkpoint
}

// see returns the newest of the checkpoints that it has been given.
func (n *newestCheckpoint) see(at eventstore.Checkpoint) eventstore.Checkpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	order, err := at.Compare(n.at)
	if err == nil && order > 0 {
		n.at = at
	}
	return n.at
}
