package listener_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/listener"
)

// consume runs a fan-out. The function that it returns receives the events of account-1 for a minute, or until an error.
func consume(t *testing.T, c *eventstore.Client, cfg listener.FanoutConfig) func() ([]string, error) {
	t.Helper()
	fan, err := listener.NewFanout(c, cfg)
	require.NoError(t, err)
	consumer := fan.Attach(listener.AttachOptions{})
	go func() { _ = fan.Run(t.Context()) }()
	require.NoError(t, consumer.Ready(t.Context()))
	synctest.Wait()
	return func() ([]string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var got texts
		for {
			e, err := consumer.Recv(ctx)
			if err != nil {
				return got.take(), err
			}
			require.NoError(t, got.handle(ctx, e))
		}
	}
}

func TestAFanoutEndsAfterARestore(t *testing.T) {
	for source, cfg := range sources {
		for name, c := range map[string]struct{ received, restored int }{"longer": {1, 5}, "shorter": {1, 0}, "without an event": {0, 5}} {
			t.Run(source+"/"+name, func(t *testing.T) {
				restore.Run(t, func(t *testing.T, p *restore.Pair) {
					p.Write(t, "account-1", "kept")
					p.Original.Write(t, "account-1", "earlier")
					p.Backup.Write(t, "account-1", restore.Texts("new", c.restored)...)
					receive := consume(t, p.Client, listener.FanoutConfig{Stream: cfg.Stream, Where: cfg.Where})
					p.Original.Write(t, "account-1", restore.Texts("old", c.received)...)
					p.Restore()
					got, err := receive()
					require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
					require.Len(t, got, c.received)
				}, eventstoretest.Projections())
			})
		}
	}
}

func TestAFanoutWaitsForALaggingFollower(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		anyNode := []eventstore.CallOption{eventstore.RequireLeader(false)}
		receive := consume(t, p.Client, listener.FanoutConfig{Stream: "account-1", CallOptions: anyNode})
		p.Original.Write(t, "account-1", "first")
		p.Restore()
		time.Sleep(time.Minute)
		p.Backup.Write(t, "account-1", "first", "second")
		got, err := receive()
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, []string{"first", "second"}, got)
	})
}
