package listener_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// plantedBug is a mistake in a store, which shows that the model would find its effect.
type plantedBug string

const (
	savesApart    plantedBug = "commits the rows before their checkpoint"
	hidesMembers  plantedBug = "hides the other instances"
	sharesLeases  plantedBug = "gives each instance its own leases"
	loadsFurthest plantedBug = "answers a probe with the checkpoint of the furthest partition"
)

// concurrentDB lets the transactions of a store in memory overlap. Each locks only its checkpoint, works on a snapshot, and fails
// at its commit if another has changed one of its rows.
type concurrentDB struct {
	*leasedTxStore
	locks    sync.Map // a channel with room for one value, by the name of the checkpoint
	restores atomic.Int64
}

// between calls f between two commits.
func (db *concurrentDB) between(f func()) {
	<-db.lock
	defer db.releaseLock()
	f()
}

func (db *concurrentDB) lockName(ctx context.Context, name string) (unlock func(), _ error) {
	value, _ := db.locks.LoadOrStore(name, make(chan struct{}, 1))
	lock := value.(chan struct{})
	select {
	case lock <- struct{}{}:
		return func() { <-lock }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// modelStore is the store of one instance, or one of its leases. Only one on the database has transactions.
type modelStore struct {
	listener.TxStore[*txData]
	run *partitionRun
}

// probeKey marks the context of CatchUp and WaitFor.
type probeKey struct{}

func isMemberRecord(name string) bool { return strings.Contains(name, "/instance-") }

// travel lets a request or a reply take a moment, so that other calls come between two of an instance.
func (s modelStore) travel() { time.Sleep(time.Duration(s.run.luck.intN(10_000)) * time.Microsecond) }

func (s modelStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	s.travel()
	startedAt := time.Now()
	err := s.TxStore.Save(ctx, name, at)
	if isMemberRecord(name) && time.Since(startedAt) > modelTTL/2 {
		s.run.mu.Lock()
		defer s.run.mu.Unlock()
		s.run.lateMemberWrite = time.Now()
	}
	return err
}

func (s modelStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	defer s.travel()
	if s.run.bug == hidesMembers && isMemberRecord(name) {
		return eventstore.Start, listener.ErrNoCheckpoint
	}
	at, err := s.TxStore.Load(ctx, name)
	if s.run.bug == loadsFurthest && ctx.Value(probeKey{}) != nil && strings.Contains(name, "/partition-") {
		for number := range s.run.partitions {
			other, _ := s.TxStore.Load(ctx, fmt.Sprint("l/partition-", number))
			order, _ := other.Compare(at)
			if order > 0 {
				at = other
			}
		}
	}
	return at, err
}

func (s modelStore) InTx(ctx context.Context, name string, do txFunc) error {
	defer s.travel()
	db := s.run.db
	unlock, err := db.lockName(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	restores := db.restores.Load()
	before, at, err := s.snapshot(ctx, name)
	if err != nil {
		return err
	}
	own := &txData{values: maps.Clone(before)}
	next, err := do(own, at)
	if err != nil {
		return fmt.Errorf("rolled back: %w", err)
	}
	s.travel()
	isApart := s.run.bug == savesApart && !maps.Equal(before, own.values)
	err = s.TxStore.InTx(ctx, name, func(tx *txData, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		if db.restores.Load() != restores {
			return at, fmt.Errorf("%w: it was restored", listener.ErrStoreUnavailable)
		}
		err := s.run.commitRows(tx.values, before, own.values)
		if isApart {
			return at, err
		}
		return next, err
	})
	if err == nil && isApart {
		return s.Save(ctx, name, next)
	}
	return err
}

func (s modelStore) snapshot(ctx context.Context, name string) (rows map[string]string, at eventstore.Checkpoint, err error) {
	errRead := errors.New("nothing to commit")
	err = s.TxStore.InTx(ctx, name, func(tx *txData, stored eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		rows, at = tx.values, stored
		return at, errRead
	})
	if !errors.Is(err, errRead) {
		return nil, at, err
	}
	return rows, at, nil
}

// commitRows applies the changes of a transaction to the stored rows. The database is locked.
func (r *partitionRun) commitRows(stored, before, after map[string]string) error {
	if maps.Equal(before, after) {
		return nil
	}
	if stored[counterRow] != before[counterRow] { // each change includes this row
		r.conflicts.Add(1)
		return fmt.Errorf("%w: deadlock on the counter", listener.ErrStoreUnavailable)
	}
	if len(after) == 0 {
		r.recordLoss(stored)
	}
	clear(stored)
	maps.Copy(stored, after)
	return nil
}

type modelLeaser struct {
	modelStore
	leaser listener.Leaser
}

func (s modelLeaser) Acquire(ctx context.Context, name, owner string, ttl time.Duration) (listener.Lease, error) {
	if s.run.bug == sharesLeases {
		return modelLease{s.modelStore, ownLease{}}, nil
	}
	lease, err := s.leaser.Acquire(ctx, name, owner, ttl)
	if err != nil {
		return nil, err
	}
	return modelLease{modelStore{lease.(listener.TxStore[*txData]), s.run}, lease}, nil
}

type modelLease struct {
	modelStore
	renewer
}

type renewer interface {
	Renew(context.Context) error
	Release(context.Context) error
}

// ownLease excludes nobody.
type ownLease struct{}

func (ownLease) Renew(context.Context) error   { return nil }
func (ownLease) Release(context.Context) error { return nil }
