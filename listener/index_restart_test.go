package listener_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// restartWithoutIndex ends the connections, and makes the server deny that it has $idx-et-a for a while.
func restartWithoutIndex(srv *eventstoretest.Server, d time.Duration) {
	until := time.Now().Add(d)
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.FromServer || !bytes.Contains(f.Body, []byte("$idx-et-a")) || time.Now().After(until) {
			return eventstoretest.Pass
		}
		return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("$idx-et-a"), []byte("$idx-none")))
	})
	srv.Cut()
}

func TestAListenerWaitsForItsIndexAfterARestart(t *testing.T) {
	for _, kind := range []string{"own subscription", "fan-out"} {
		withFilter(t, kind, indexes["type index"], func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
			if kind == "fan-out" {
				cfg.Fanout = followedBy(t, c, cfg.Where)
			}
			var got named
			l, err := listener.New(c, cfg, got.handle)
			require.NoError(t, err)
			handles := func(count int) {
				t.Helper()
				appendTo(t, c, "account-1", "a")
				time.Sleep(time.Minute)
				require.Len(t, got.get(), count)
			}
			stop := start(t, l)
			_, err = l.Pause(t.Context())
			require.NoError(t, err)
			restartWithoutIndex(srv, 5*time.Second)
			require.NoError(t, l.Resume(t.Context())) // before its first event
			handles(1)

			restartWithoutIndex(srv, 5*time.Second)
			handles(2)
			require.NoError(t, stop())

			restartWithoutIndex(srv, 5*time.Second)
			stop = start(t, l) // at its stored checkpoint
			handles(3)
			require.NoError(t, stop())
		})
	}
}

func TestAListenerEndsWhenItsIndexStaysMissing(t *testing.T) {
	withFilter(t, "deleted", indexes["type index"], func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, cfg listener.Config) {
		appendTo(t, c, "account-1", "a")
		time.AfterFunc(time.Second, func() { restartWithoutIndex(srv, time.Hour) })
		ctx, cancel := context.WithTimeout(t.Context(), 35*time.Second) // it does not wait again after its subscription
		defer cancel()
		err := stuckAt(t, c, cfg, nil).Run(ctx)
		require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
		require.ErrorContains(t, err, "missing for 20s")
	})
}
