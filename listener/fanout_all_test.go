package listener_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
)

// appendOne appends an event of a type to a stream.
func appendOne(t *testing.T, c *eventstore.Client, stream, typ string) {
	t.Helper()
	_, err := c.Append(t.Context(), stream, eventstore.Any, []eventstore.EventData{{Type: typ}})
	require.NoError(t, err)
}

func nameOf(e eventstore.ResolvedEvent) string {
	return fmt.Sprintf("%d@%s", e.Original().Number, e.Original().Stream)
}

// requireNamed receives events with these names, and then none.
func requireNamed(t *testing.T, c *listener.Consumer, names ...string) {
	t.Helper()
	for _, name := range names {
		e, err := c.Recv(t.Context())
		require.NoError(t, err)
		require.Equal(t, name, nameOf(e))
		require.Equal(t, e.Checkpoint(), c.Checkpoint())
	}
	requireNoEvent(t, c)
}

// A fan-out of $all delivers the events that the filter picks, also after lost connections. Its checkpoints are
// positions.
func TestFanoutOfAllStreams(t *testing.T) {
	for name, filtered := range map[string]bool{"the server picks": true, "the client picks": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect{Filtered: filtered}}))
				c := srv.Client(t)
				appendOne(t, c, "wanted-a", "before")
				filter := eventstore.StreamPrefix("wanted-")
				f := fanOut(t, c, func(cfg *listener.FanoutConfig) { cfg.Stream, cfg.Where = eventstore.AllStreams, filter })
				all := f.Attach(listener.AttachOptions{})
				a := f.Attach(listener.AttachOptions{Stream: "wanted-a"})
				dropping := f.Attach(listener.AttachOptions{OnOverflow: listener.OverflowDropOldest, Buffer: 2})
				started, isPosition := dropping.Checkpoint().Position()
				require.True(t, isPosition, "%v", dropping.Checkpoint())
				for range 3 {
					appendOne(t, c, "wanted-a", "t")
					appendOne(t, c, "other", "t")
					srv.Cut()
					appendOne(t, c, "wanted-b", "t")
				}
				requireNamed(t, all, "1@wanted-a", "0@wanted-b", "2@wanted-a", "1@wanted-b", "3@wanted-a", "2@wanted-b")
				requireNamed(t, a, "1@wanted-a", "2@wanted-a", "3@wanted-a")

				// The lost events can be read with the checkpoints of the gap.
				_, err := dropping.Recv(t.Context())
				var gap *listener.GapError
				require.ErrorAs(t, err, &gap)
				require.EqualValues(t, 4, gap.Dropped)
				require.Equal(t, eventstore.AfterPosition(started), gap.From)
				var lost []string
				for e, err := range c.ReadAll(t.Context(), gap.From, filter) {
					require.NoError(t, err)
					if after, err := e.Checkpoint().Compare(gap.Until); err != nil || after > 0 {
						break
					}
					lost = append(lost, nameOf(e))
				}
				require.Equal(t, []string{"1@wanted-a", "0@wanted-b", "2@wanted-a", "1@wanted-b"}, lost)
				requireNamed(t, dropping, "3@wanted-a", "2@wanted-b")
			})
		})
	}
}

// $all has an event itself and all links to it. A consumer of one stream gets only the records of that stream.
func TestFanoutOfAllStreamsToConsumersOfOneStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections())
		c := srv.Client(t)
		f := fanOut(t, c, func(cfg *listener.FanoutConfig) { cfg.Stream = eventstore.AllStreams })
		own, links := f.Attach(listener.AttachOptions{Stream: "account-1"}), f.Attach(listener.AttachOptions{Stream: "$ce-account"})
		for range 3 {
			appendOne(t, c, "account-1", "t")
			appendOne(t, c, "account-2", "t")
			synctest.Wait()
		}
		requireNamed(t, own, "0@account-1", "1@account-1", "2@account-1")
		requireNamed(t, links, "0@$ce-account", "1@$ce-account", "2@$ce-account", "3@$ce-account", "4@$ce-account", "5@$ce-account")
	})
}

func TestABadFilterIsRefused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		_, err := listener.NewFanout(c, listener.FanoutConfig{Stream: eventstore.AllStreams, Where: eventstore.StreamRegexp("(")})
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

// Without permission to read $all, Run and Ready return the error.
func TestFanoutOfAllStreamsNeedsAccess(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f, err := listener.NewFanout(c, listener.FanoutConfig{
			Stream: eventstore.AllStreams, CallOptions: []eventstore.CallOption{eventstore.As("nobody", "wrong")},
		})
		require.NoError(t, err)
		one := f.Attach(listener.AttachOptions{})
		err = f.Run(t.Context())
		require.True(t, errors.Is(err, eventstore.ErrNotAuthenticated) || errors.Is(err, eventstore.ErrAccessDenied), "%v", err)
		require.Equal(t, err, one.Ready(t.Context()))
	})
}
