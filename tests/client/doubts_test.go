package client_test

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
)

// lossyConn discards what it reads or writes while the flag for that direction is set.
type lossyConn struct {
	net.Conn
	losesReplies, losesRequests *atomic.Bool
}

func (c lossyConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if err != nil || !c.losesReplies.Load() {
			return n, err
		}
	}
}

func (c lossyConn) Write(p []byte) (int, error) {
	if c.losesRequests.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// appendWay appends events to the stream "s" with Any or StreamExists.
type appendWay func(ctx context.Context, c *eventstore.Client, events []eventstore.EventData) (eventstore.WriteResult, error)

var appendWays = map[string]appendWay{
	"Append": func(ctx context.Context, c *eventstore.Client, events []eventstore.EventData) (eventstore.WriteResult, error) {
		return c.Append(ctx, "s", eventstore.Any, events)
	},
	"AppendAsync": func(ctx context.Context, c *eventstore.Client, events []eventstore.EventData) (eventstore.WriteResult, error) {
		return c.AppendAsync(ctx, "s", eventstore.StreamExists, events).Wait(context.WithoutCancel(ctx))
	},
	"Wait": func(ctx context.Context, c *eventstore.Client, events []eventstore.EventData) (eventstore.WriteResult, error) {
		return c.AppendAsync(context.WithoutCancel(ctx), "s", eventstore.Any, events).Wait(ctx)
	},
	"AppendStreams": func(ctx context.Context, c *eventstore.Client, events []eventstore.EventData) (eventstore.WriteResult, error) {
		results, err := c.AppendStreams(ctx, []eventstore.StreamAppend{{Stream: "s", Expected: eventstore.Any, Events: events}})
		if err != nil {
			return eventstore.WriteResult{}, err
		}
		return results[0], nil
	},
}

// doubted is a client of a cluster whose leader has been killed, after an append of two events has failed in doubt. The
// stream had one event before.
type doubted struct {
	*eventstore.Client
	events []eventstore.EventData
}

func failInDoubt(t *testing.T, opts []eventstoretest.Option, way appendWay, events []eventstore.EventData, isStored bool) doubted {
	t.Helper()
	nodes := eventstoretest.Cluster(t, 3, opts...)
	var losesReplies, losesRequests atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := nodes.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return lossyConn{c, &losesReplies, &losesRequests}, nil
	}
	quiet := eventstore.WithLogger(slog.New(slog.DiscardHandler))
	c := nodes.Client(t, quiet, eventstore.WithDialer(dial))
	require.NoError(t, errorOf(c.SetRawMetadata(t.Context(), "s", eventstore.NoStream, []byte("{}"))))
	require.NoError(t, errorOf(way(t.Context(), c, numbered(1))))

	losesReplies.Store(true)
	losesRequests.Store(!isStored)
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := way(short, c, events)
	require.True(t, eventstore.MaybeApplied(err), err)
	require.Equal(t, isStored, len(visible(t, nodes.Client(t, quiet), "s")) > 1)

	nodes.Kill(nodes.Leader())
	losesReplies.Store(false)
	losesRequests.Store(false)
	return doubted{c, events}
}

func TestAProgramsRepeatOfAnAppendInDoubtIsStoredOnce(t *testing.T) {
	for protocol, opts := range map[string][]eventstoretest.Option{
		"TCP":  {eventstoretest.InMemory()},
		"gRPC": {eventstoretest.InMemory(), eventstoretest.Dev()},
	} {
		for name, way := range appendWays {
			if name == "AppendStreams" && protocol == "TCP" {
				continue
			}
			t.Run(protocol+"/"+name, func(t *testing.T) {
				t.Parallel()
				for _, tt := range []struct {
					isStored bool
					events   []eventstore.EventData
					after    time.Duration
				}{
					{true, []eventstore.EventData{eventstore.JSONEvent("paid", 1), eventstore.JSONEvent("paid", 2)}, 0},
					{true, []eventstore.EventData{{ID: uuid.New(), Type: "paid"}, {ID: uuid.New(), Type: "paid"}}, 2 * time.Minute},
					{false, []eventstore.EventData{{ID: uuid.New(), Type: "paid"}, {ID: uuid.New(), Type: "paid"}}, 0},
				} {
					synctest.Test(t, func(t *testing.T) {
						d := failInDoubt(t, opts, way, tt.events, tt.isStored)
						time.Sleep(tt.after)

						written, err := way(t.Context(), d.Client, d.events)

						require.NoError(t, err)
						require.EqualValues(t, 2, written.Last)
						require.Equal(t, []int64{0, 1, 2}, visible(t, d.Client, "s"))
						if tt.isStored {
							require.EqualValues(t, -1, written.Position.Commit, "the client has found the events itself")
						}
					})
				}
			})
		}
	}
}

func TestARepeatWithFurtherEventsStoresNoneTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := []eventstore.EventData{eventstore.JSONEvent("paid", 1), eventstore.JSONEvent("paid", 2)}
		d := failInDoubt(t, []eventstoretest.Option{eventstoretest.InMemory()}, appendWays["Append"], events[:1], true)

		_, err := d.Append(t.Context(), "s", eventstore.Any, events)

		require.ErrorContains(t, err, "only the first events")
		require.True(t, eventstore.MaybeApplied(err))
		require.Equal(t, []int64{0, 1}, visible(t, d.Client, "s"))
	})
}

// loseAppend lets an append of one event fail in doubt, without its request arriving. It returns the event.
func loseAppend(g *guarded, stream string, user eventstore.CallOption) eventstore.EventData {
	g.t.Helper()
	event := eventstore.JSONEvent("signed-in", 1)
	dropFirst(g.srv, messages.WriteEvents)
	short, cancel := context.WithTimeout(g.t.Context(), time.Second)
	defer cancel()

	_, err := g.AppendOne(short, stream, eventstore.Any, event, user)
	require.True(g.t, eventstore.MaybeApplied(err), err)
	return event
}

func TestAUserWhoMayOnlyWriteCanRepeat(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		g.fill("audit", `{"$acl":{"$r":[]}}`)
		event := loseAppend(g, "audit", g.ada)

		written, err := g.AppendOne(t.Context(), "audit", eventstore.Any, event, g.ada)

		require.NoError(t, err)
		require.EqualValues(t, 3, written.Last)
	})
}

func TestARepeatStaysInDoubtUntilItIsRejected(t *testing.T) {
	onGuardedServers(t, func(t *testing.T, g *guarded) {
		g.fill("s", `{}`)
		event := loseAppend(g, "s", eventstore.Options())

		dropFirst(g.srv, messages.ReadStreamEventsBackward)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := g.AppendOne(short, "s", eventstore.Any, event)
		require.True(t, eventstore.MaybeApplied(err), "the search has not ended: %v", err)

		require.NoError(t, errorOf(g.HardDelete(t.Context(), "s", eventstore.Any)))
		_, err = g.AppendOne(t.Context(), "s", eventstore.Any, event)
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
		require.False(t, eventstore.MaybeApplied(err))
	})
}
