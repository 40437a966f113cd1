package compat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// These programs use what commit 2c300d75 has added for read models.

// runUntilStopped runs a listener in the background. stop waits for the end of Run.
func runUntilStopped(t *testing.T, l *listener.Listener) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- l.Run(ctx) }()
	return func() {
		cancel()
		require.NoError(t, <-ended)
	}
}

// newOwnTxStore returns a store of a user's own that has transactions and no leases.
func newOwnTxStore() (own *ownStore, withoutLeases listener.TxStore[*[]string]) {
	own = &ownStore{saved: map[string]eventstore.From{}}
	return own, struct{ listener.TxStore[*[]string] }{own}
}

func TestAReadModelThatHoldsAKeyUntilItsFix(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, client := connect(t)
	write(ctx, t, client, "account-7", "odd", "paid")
	write(ctx, t, client, "order-1", "placed")
	write(ctx, t, client, "card-1", "issued")
	own, store := newOwnTxStore()
	release := func(failsOn string) *listener.Listener {
		l, err := listener.NewTx(client, listener.Config{
			Name: "types", Stream: eventstore.AllStreams, Where: eventstore.Category("account").Or("card"),
			OnFailure: listener.RetryThenHold(1), Report: true, SaveEvery: 1,
		}, store, func(_ context.Context, tx *[]string, e eventstore.ResolvedEvent) error {
			if e.Event.Type == failsOn {
				return errors.New("it is odd")
			}
			*tx = append(*tx, e.Event.Type)
			return nil
		})
		require.NoError(t, err)
		return l
	}

	l := release("odd")
	stop := runUntilStopped(t, l)
	require.NoError(t, l.WaitFor(ctx, "card-1", 0))
	require.ErrorIs(t, l.Check(ctx, 0), listener.ErrHeld)
	require.NoError(t, l.Check(ctx, time.Hour))
	held := l.Status().Held
	stop()
	require.Equal(t, 2, held.Events)
	require.Equal(t, "account-7", held.Keys[0].Key)
	require.Equal(t, "0@account-7", held.Keys[0].Event)
	require.Equal(t, "it is odd", held.Keys[0].Error)

	l = release("")
	stop = runUntilStopped(t, l)
	require.NoError(t, l.CatchUp(ctx))
	stop()
	require.Equal(t, []string{"issued", "odd", "paid"}, own.names)
	_, err := client.LastEvent(ctx, "listener_report-types")
	require.NoError(t, err)
}

func TestAReadModelWithPartitionsThatIsReset(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, client := connect(t)
	var want []string
	for i := range 8 {
		write(ctx, t, client, fmt.Sprint("account-", i), "opened")
		want = append(want, fmt.Sprint(i))
	}
	own, store := newOwnTxStore()
	var committed atomic.Int64
	l, err := listener.NewTxBatch(client, listener.Config{
		Name: "accounts", Stream: eventstore.AllStreams, Where: eventstore.Category("account"),
		Partitions: 4, Key: func(e eventstore.ResolvedEvent) string { return e.StreamKey() },
	}, store, func(ctx context.Context, tx *[]string, batch []eventstore.ResolvedEvent) error {
		for _, e := range batch {
			*tx = append(*tx, e.StreamKey())
		}
		listener.AfterCommit(ctx, func() { committed.Add(int64(len(batch))) })
		return nil
	})
	require.NoError(t, err)
	for range 2 {
		stop := runUntilStopped(t, l)
		require.NoError(t, l.CatchUp(ctx))
		stop()
		require.Equal(t, want, slices.Sorted(slices.Values(own.names)))
		require.EqualValues(t, len(want), committed.Swap(0))
		require.NoError(t, listener.Reset(ctx, l, func(_ context.Context, tx *[]string) error {
			*tx = nil
			return nil
		}))
	}
}
