package eventsrc_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// Accounts move from a server to another one while programs change them.
func TestCopyStreamsWhileProgramsRun(t *testing.T) {
	// Two programs can append the same events at once, and then one waits for a timeout of the server.
	synctest.Test(t, copyStreamsWhileProgramsRun)
}

func copyStreamsWhileProgramsRun(t *testing.T) {
	from := eventsrc.On(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)).(eventsrc.Lister)
	to := eventsrc.On(eventstoretest.Run(t, eventstoretest.InMemory()).Client(t))
	const accounts, deposits = 20, 5
	_, old := newAccounts(from, accountConfig{})
	for i := range accounts {
		for range deposits {
			_, err := old.Update(t.Context(), fmt.Sprint(i), store(Deposited{1}))
			require.NoError(t, err)
		}
	}
	_, err := eventsrc.NewValues[int](from, "number").Save(t.Context(), "1", eventsrc.Put(1))
	require.NoError(t, err)

	var running sync.WaitGroup
	for range 3 {
		_, program := newAccounts(eventsrc.Join(to, from), accountConfig{})
		running.Go(func() {
			for i := range accounts {
				if _, err := program.Update(t.Context(), fmt.Sprint(i), store(Deposited{1})); err != nil {
					t.Errorf("update: %v", err)
				}
			}
		})
	}
	for range 2 { // after an interruption, it is repeated
		copied := 0
		for stream, err := range eventsrc.CopyStreams(t.Context(), to, from, "account") {
			require.NoError(t, err, stream)
			copied++
		}
		require.Equal(t, accounts, copied)
	}
	running.Wait()

	_, next := newAccounts(to, accountConfig{})
	for i := range accounts {
		now, err := next.Get(t.Context(), fmt.Sprint(i))
		require.NoError(t, err)
		require.Equal(t, int64(deposits+3), now.Value.Cents)
	}
	page, err := to.ReadPage(t.Context(), "number-1", 0, 1)
	require.NoError(t, err)
	require.Empty(t, page.Events, "another category")
}

// A stream that cannot be copied does not stop the others.
func TestCopyStreamsGoesOnAfterAnError(t *testing.T) {
	from, to := eventsrc.Memory().(eventsrc.Lister), eventsrc.Memory()
	for _, key := range []string{"1", "2", "3"} {
		_, err := from.Append(t.Context(), "account-"+key, eventstore.NoStream, newEvents(3))
		require.NoError(t, err)
	}
	require.NoError(t, from.TruncateBefore(t.Context(), "account-2", 1))
	results := make(map[string]bool)
	for stream, err := range eventsrc.CopyStreams(t.Context(), to, from, "account") {
		if err != nil {
			require.ErrorIs(t, err, eventsrc.ErrTruncated)
		}
		results[stream] = err == nil
	}
	require.Equal(t, map[string]bool{"account-1": true, "account-2": false, "account-3": true}, results)

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for stream, err := range eventsrc.CopyStreams(ctx, to, from, "account") {
		require.Empty(t, stream)
		require.ErrorIs(t, err, context.Canceled)
	}
}
