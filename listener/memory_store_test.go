package listener_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// memoryTxStore is a store with transactions in memory. A transaction changes a copy of the data, which replaces the
// data when it is committed.
type memoryTxStore struct {
	lock chan struct{} // holds a value while the store is not locked
	data txData

	committed []int        // number of events of each transaction
	times     []time.Time  // start of each transaction
	before    func() error // called before a commit; its error rolls the transaction back
	after     func() error // called after a commit; InTx returns its error, as if the reply was lost
	load      func()       // called by Load before it returns
}

type txData struct {
	checkpoints map[string]eventstore.Checkpoint
	ids         map[string]string // of the checkpoints
	values      map[string]string
	applied     []int64 // numbers of the handled events, in order
}

func newTxStore() *memoryTxStore {
	data := txData{checkpoints: map[string]eventstore.Checkpoint{}, ids: map[string]string{}, values: map[string]string{}}
	l := &memoryTxStore{lock: make(chan struct{}, 1), data: data}
	l.lock <- struct{}{}
	return l
}

func (l *memoryTxStore) acquireLock(ctx context.Context) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	select {
	case <-l.lock:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *memoryTxStore) releaseLock() { l.lock <- struct{}{} }

func (l *memoryTxStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if err := l.acquireLock(ctx); err != nil {
		return eventstore.Checkpoint{}, err
	}
	at, ok := l.data.checkpoints[name]
	listener.ReportCheckpointID(ctx, l.data.ids[name])
	load := l.load
	l.releaseLock()
	if load != nil {
		load()
	}
	if !ok {
		return at, listener.ErrNoCheckpoint
	}
	return at, nil
}

func (l *memoryTxStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if err := l.acquireLock(ctx); err != nil {
		return err
	}
	defer l.releaseLock()
	l.data.checkpoints[name] = at
	l.data.ids[name] = listener.CheckpointID(ctx)
	return nil
}

func (l *memoryTxStore) InTx(ctx context.Context, name string, do func(p *txData, at eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	if err := l.acquireLock(ctx); err != nil {
		return err
	}
	defer l.releaseLock()
	started := time.Now()
	p := txData{
		checkpoints: maps.Clone(l.data.checkpoints), ids: maps.Clone(l.data.ids),
		values: maps.Clone(l.data.values), applied: slices.Clone(l.data.applied),
	}
	next, err := do(&p, p.checkpoints[name])
	if err != nil {
		return fmt.Errorf("rolled back: %w", err)
	}
	if next != p.checkpoints[name] {
		p.ids[name] = listener.CheckpointID(ctx)
	}
	p.checkpoints[name] = next
	if l.before != nil {
		if err := l.before(); err != nil {
			return err
		}
	}
	if n := len(p.applied) - len(l.data.applied); n > 0 {
		l.committed, l.times = append(l.committed, n), append(l.times, started)
	}
	l.data = p
	if l.after != nil {
		return l.after()
	}
	return nil
}

// locked calls f between two transactions.
func (l *memoryTxStore) locked(t *testing.T, f func()) {
	t.Helper()
	require.NoError(t, l.acquireLock(t.Context()))
	defer l.releaseLock()
	f()
}

// want requires that the events were applied exactly once and in order, and that the checkpoint is after the last
// one.
func (l *memoryTxStore) want(t *testing.T, first, count int) {
	t.Helper()
	var all []int64
	for i := range count {
		all = append(all, int64(first+i))
	}
	l.locked(t, func() {
		require.Equal(t, all, l.data.applied)
		if count > 0 {
			require.Equal(t, eventstore.After(int64(first+count-1)), l.data.checkpoints["l"])
		}
	})
}

// record is a handler that stores the number of the event.
func record(_ context.Context, p *txData, e eventstore.ResolvedEvent) error {
	p.applied = append(p.applied, e.Event.Number)
	return nil
}
