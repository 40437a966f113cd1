package listener_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
)

const missedEvents = "a listener has missed events"

func TestAListenerWarnsOfEventsThatExpiredWhileItWasDown(t *testing.T) {
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
				_, err := c.SetMetadata(t.Context(), "s", eventstore.Any, eventstore.StreamMetadata{MaxAge: time.Minute})
				require.NoError(t, err)
				l := newOfKind(t, kind, c, listener.Config{Stream: "s"}, succeed)
				write(t, c, 0, 3)
				require.NoError(t, runFor(t, l, time.Second))
				write(t, c, 3, 50)
				time.Sleep(2 * time.Minute)
				write(t, c, 53, 2)

				require.NoError(t, runFor(t, newOfKind(t, kind, c, listener.Config{Stream: "s"}, succeed), time.Second))
				require.NotContains(t, log.String(), missedEvents, "a new listener has missed nothing")
				require.NoError(t, runFor(t, l, time.Second))
				require.Contains(t, log.String(), "stream=s first=3 last=52")
			})
		})
	}
}

func TestARunningListenerWarnsOfLaterGapsWithoutFloodingTheLog(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		_, err := c.SetMetadata(t.Context(), "s", eventstore.Any, eventstore.StreamMetadata{MaxCount: 1})
		require.NoError(t, err)
		write(t, c, 0, 1)
		proceed := make(chan struct{})
		stop := start(t, newOfKind(t, "plain", c, listener.Config{Stream: "s"}, func(context.Context, eventstore.ResolvedEvent) error {
			<-proceed
			return nil
		}))
		for i, quiet := range []time.Duration{5 * time.Second, 5 * time.Second, 2 * time.Minute, 5 * time.Second} {
			srv.Cut()
			write(t, c, 1+3*i, 3)
			proceed <- struct{}{}
			time.Sleep(quiet)
		}
		close(proceed)
		require.NoError(t, stop())
		require.Equal(t, 2, strings.Count(log.String(), missedEvents))
		require.Contains(t, log.String(), "first=10 last=11")
	})
}

func TestEventsThatAreLeftOutAreNoGap(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		appendTo(t, c, "s", "a", "b", "c", "d", "a")
		for _, cfg := range []listener.Config{
			{Where: eventstore.EventTypePrefix("a")},
			{Pick: func(e eventstore.ResolvedEvent) bool { return e.Event.Type == "a" }},
			{Partitions: 4, Key: func(e eventstore.ResolvedEvent) string { return e.Event.Type }},
			{From: eventstore.At(3)},
		} {
			cfg.Stream = "s"
			l := newOfKind(t, "plain", c, cfg, succeed)
			require.NoError(t, runFor(t, l, 10*time.Second))
			require.GreaterOrEqual(t, l.Status().Handled, int64(2))
		}
		require.NotContains(t, log.String(), missedEvents)
	})
}
