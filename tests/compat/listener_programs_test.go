package compat

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
)

// ownStore is a store of a user's own. It is a Leaser and a TxStore as well.
type ownStore struct {
	mu    sync.Mutex
	saved map[string]eventstore.From
	owner string
	names []string // written in transactions
}

func (s *ownStore) Load(_ context.Context, name string) (eventstore.From, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, ok := s.saved[name]; ok {
		return at, nil
	}
	return eventstore.From{}, listener.ErrNoCheckpoint
}

func (s *ownStore) Save(_ context.Context, name string, at eventstore.From) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved[name] = at
	return nil
}

func (s *ownStore) InTx(_ context.Context, name string, do func(tx *[]string, at eventstore.From) (eventstore.From, error)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, err := do(&s.names, s.saved[name])
	if err == nil {
		s.saved[name] = at
	}
	return err
}

func (s *ownStore) Acquire(_ context.Context, _, owner string, _ time.Duration) (listener.Lease, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.owner = owner
	return ownLease{s}, nil
}

type ownLease struct{ *ownStore }

func (ownLease) Renew(context.Context) error   { return nil }
func (ownLease) Release(context.Context) error { return nil }

func TestAListenerWithEachStore(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "opened", "paid")
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "checkpoints.db"), 0o600, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	bolt, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)
	own := &ownStore{saved: map[string]eventstore.From{}}
	for name, store := range map[string]listener.Store{
		"memory": listener.MemoryStore(),
		"file":   listener.FileStore(filepath.Join(t.TempDir(), "checkpoints")),
		"stream": listener.StreamStore(client, "checkpoints-"),
		"bolt":   bolt,
		"own":    own,
	} {
		t.Run(name, func(t *testing.T) {
			var types []string
			var l *listener.Listener
			l, err := listener.New(client, listener.Config{
				Name: "printer", Stream: "account-7", Store: store, Owner: "me", OnFailure: listener.RetryThenStop(3),
				OnCaughtUp: func(context.Context) { l.Stop() },
			}, func(_ context.Context, e eventstore.ResolvedEvent) error {
				types = append(types, e.Event.Type)
				return nil
			})
			require.NoError(t, err)
			require.NoError(t, l.Run(ctx))
			require.Equal(t, []string{"opened", "paid"}, types)
			require.Equal(t, eventstore.After(1), l.Status().Checkpoint)
			at, err := store.Load(ctx, "printer")
			require.NoError(t, err)
			require.Equal(t, eventstore.After(1), at)
		})
	}
	require.Equal(t, "me", own.owner)
}

func TestAListenerWithTransactions(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "opened", "paid")
	db, err := bbolt.Open(filepath.Join(t.TempDir(), "counts.db"), 0o600, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	bolt, err := boltstore.New(db, "checkpoints")
	require.NoError(t, err)

	var l *listener.Listener
	l, err = listener.NewTx(client, listener.Config{
		Name: "types", Stream: "account-7", OnCaughtUp: func(context.Context) { l.Stop() },
	}, bolt, func(_ context.Context, tx *bbolt.Tx, e eventstore.ResolvedEvent) error {
		types, err := tx.CreateBucketIfNotExists([]byte("types"))
		if err != nil {
			return err
		}
		return types.Put([]byte(e.Event.Type), nil)
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))
	require.NoError(t, db.View(func(tx *bbolt.Tx) error {
		require.Equal(t, 2, tx.Bucket([]byte("types")).Stats().KeyN)
		return nil
	}))

	own := &ownStore{saved: map[string]eventstore.From{}}
	l, err = listener.NewTx(client, listener.Config{
		Name: "types", Stream: "account-7", OnCaughtUp: func(context.Context) { l.Stop() },
	}, own, func(_ context.Context, tx *[]string, e eventstore.ResolvedEvent) error {
		*tx = append(*tx, e.Event.Type)
		return nil
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))
	require.Equal(t, []string{"opened", "paid"}, own.names)
}

func TestABatchListenerAndFailures(t *testing.T) {
	ctx := t.Context()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "opened", "paid", "closed")
	var l *listener.Listener
	handled := 0
	l, err := listener.NewBatch(client, listener.Config{
		Stream: "account-7", SaveEvery: 10, OnCaughtUp: func(context.Context) { l.Stop() },
	}, func(_ context.Context, batch []eventstore.ResolvedEvent) error {
		handled += len(batch)
		return nil
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))
	require.Equal(t, 3, handled)

	odd := errors.New("odd")
	l, err = listener.New(client, listener.Config{
		Name: "strict", Stream: "account-7", OnFailure: listener.RetryThenPark(1, "parked"),
		Backoff:    func() backoff.BackOff { return &backoff.ZeroBackOff{} },
		OnCaughtUp: func(context.Context) { l.Stop() },
	}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		if e.Event.Type == "paid" {
			return odd
		}
		return nil
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))
	for failure, err := range listener.Failed(ctx, client, "parked") {
		require.NoError(t, err)
		require.Equal(t, "strict", failure.Listener)
		require.Equal(t, int64(1), failure.Number)
		require.Equal(t, "odd", failure.Error)
	}
	require.Equal(t, int64(1), l.Status().GivenUp)
}

func TestAFanout(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	_, client := connect(t)
	fan, err := listener.NewFanout(client, listener.FanoutConfig{Stream: "account-7"})
	require.NoError(t, err)
	all := fan.Attach(listener.AttachOptions{})
	newest := fan.Attach(listener.AttachOptions{OnOverflow: listener.DropOldest, Buffer: 1})
	ended := make(chan error, 1)
	go func() { ended <- fan.Run(ctx) }()
	require.NoError(t, all.Ready(ctx))
	require.NoError(t, newest.Ready(ctx))
	write(ctx, t, client, "account-7", "opened", "paid")
	for _, want := range []string{"opened", "paid"} {
		e, err := all.Recv(ctx)
		require.NoError(t, err)
		require.Equal(t, want, e.Event.Type)
	}
	require.Equal(t, 2, fan.Stats().Consumers)
	require.NoError(t, all.Close())
	require.NoError(t, newest.Close())
	stop()
	require.NoError(t, <-ended)
}
