package persistent_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// Only the leader runs groups, and only it knows the true end of a stream. Each step uses a new client on a follower.
func TestAClientThatPrefersFollowersManagesGroups(t *testing.T) {
	for _, s := range everywhere {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s.dialect.TLS = false
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: s.dialect}))
				target, log := nodes.URL(), new(locked.Text)
				if s.grpc {
					target = nodes.GRPCURL()
				}
				onFollower := func() *eventstore.Client {
					c, err := eventstore.Connect(t.Context(), target, eventstore.WithDialer(nodes.Dial), eventstore.WithPreference(cluster.Follower),
						eventstore.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
					require.NoError(t, err)
					t.Cleanup(func() { require.NoError(t, c.Close()) })
					return c
				}
				w, settings := &world{t: t, client: nodes.Client(t)}, fromEnd
				w.add(stream)
				require.NoError(t, persistent.Create(t.Context(), onFollower(), stream, group, settings))
				w.add(stream)
				settings.MaxRetries = 1
				require.NoError(t, persistent.Update(t.Context(), onFollower(), stream, group, settings))
				cfg := persistent.Config{Stream: stream, Group: group}
				_, err := persistent.CreateAndJoin(t.Context(), onFollower(), cfg, fromEnd)
				require.ErrorIs(t, err, persistent.ErrSettingsDiffer)
				w.client = onFollower()
				require.Len(t, w.fail(cfg, errors.New("broken"), nil), 1)
				require.Contains(t, log.String(), `msg="message parked" event=1@`+stream)
				require.NotContains(t, log.String(), endWarning)
			})
		})
	}
}

// One event in 100 matches. A worker gets a window in each round trip, and waits for nothing else.
func TestAFilteredWorkerIsLimitedOnlyByItsWindow(t *testing.T) {
	const roundTrip, events = 20 * time.Millisecond, 5000
	for _, window := range []int{10, 256} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			srv := eventstoretest.Run(t, eventstoretest.OnNetwork(network), eventstoretest.ForceEmbedded())
			distance := faultnet.Distance{Inner: network, RoundTrip: roundTrip}
			c, err := eventstore.Connect(t.Context(), srv.GRPCURL(), eventstore.WithDialer(distance.Dial))
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			hundred := append(slices.Repeat([]eventstore.EventData{{Type: "other"}}, 99), eventstore.EventData{Type: "placed"})
			_, err = c.Append(t.Context(), stream, eventstore.Any, slices.Repeat(hundred, events/100))
			require.NoError(t, err)
			cfg := persistent.Config{Stream: all, Group: group, Where: eventstore.EventTypePrefix("placed"), Window: window}
			sub, err := persistent.CreateAndJoin(t.Context(), c, cfg, persistent.DefaultSettings())
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			begun := time.Now()
			require.NoError(t, sub.Run(ctx, 1, func(_ context.Context, m *persistent.Message) error {
				if m.Event.Number == events-1 {
					cancel()
				}
				return nil
			}))
			took := time.Since(begun)
			t.Logf("a window of %d: %.0f events a second", window, events/took.Seconds())
			require.LessOrEqual(t, took, time.Duration(events/window+2)*roundTrip*5/4)
			require.NoError(t, sub.Close())
		})
	}
}

// Acks that waited for half of the window would leave the worker without messages for a part of each round trip.
func TestADistantWorkerUsesItsWholeWindow(t *testing.T) {
	const roundTrip, handling = 20 * time.Millisecond, 2 * time.Millisecond
	const events, window = 500, 10
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.fill(events, 1)
		cfg := persistent.Config{Stream: stream, Group: group}
		sub, err := persistent.CreateAndJoin(t.Context(), w.far(roundTrip, nil), cfg, persistent.DefaultSettings())
		require.NoError(t, err)
		begun := time.Now()
		for range events {
			m, err := sub.Recv(t.Context())
			require.NoError(t, err)
			time.Sleep(handling)
			require.NoError(t, m.Ack(t.Context()))
		}
		took := time.Since(begun)
		t.Logf("%d round trips", took/roundTrip)
		withPromptAcks := events / window * (roundTrip + handling)
		require.LessOrEqual(t, took, withPromptAcks*21/20)
		require.NoError(t, sub.Close())
	})
}

// Early acks gain nothing if the window has room to spare, and each frame is work for the server.
func TestAcksOfARoomyWindowStayInBatches(t *testing.T) {
	const events = 1000
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		w.fill(events, 1)
		var handled atomic.Int64
		frames := w.countAckFrames()
		cfg := persistent.Config{Stream: stream, Group: group, Window: 256}
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, persistent.DefaultSettings())
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.NoError(t, sub.Run(ctx, 64, func(_ context.Context, m *persistent.Message) error {
			time.Sleep(time.Duration(25+m.Event.Number%50) * time.Millisecond)
			if handled.Add(1) == events {
				cancel()
			}
			return nil
		}))
		require.Positive(t, frames.Load())
		require.Less(t, frames.Load(), int64(events/8))
		require.NoError(t, sub.Close())
	})
}

// The worker collects a window of messages, stores them and acks each. The acks after the last full batch waited until
// Recv blocked, so the next messages arrived in two round trips.
func TestABatchWorkerDoesNotWaitForItsLastAcks(t *testing.T) {
	const roundTrip, storing = 10 * time.Millisecond, 3 * time.Millisecond
	const batches, window = 10, 100
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.fill(batches*window, 1)
		frames := w.countAckFrames()
		cfg := persistent.Config{Stream: stream, Group: group, Window: window}
		sub, err := persistent.CreateAndJoin(t.Context(), w.far(roundTrip, nil), cfg, persistent.DefaultSettings())
		require.NoError(t, err)

		begun := time.Now()
		batch := make([]*persistent.Message, window)
		for range batches {
			for i := range batch {
				batch[i], err = sub.Recv(t.Context())
				require.NoError(t, err)
			}
			time.Sleep(storing)
			for _, m := range batch {
				require.NoError(t, m.Ack(t.Context()))
			}
		}
		took := time.Since(begun)
		require.NoError(t, sub.Close())

		require.LessOrEqual(t, took, batches*(roundTrip+storing))
		require.LessOrEqual(t, frames.Load(), int64(4*batches))
	})
}

// This worker never has a second message, so no ack is the rest of a batch.
func TestAcksOfATrickleStayInBatches(t *testing.T) {
	const events = 200
	inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
		frames := w.countAckFrames()
		cfg := persistent.Config{Stream: stream, Group: group, Window: 1000}
		sub, err := persistent.CreateAndJoin(t.Context(), w.client, cfg, persistent.DefaultSettings())
		require.NoError(t, err)

		for range events {
			time.Sleep(200 * time.Microsecond)
			w.fill(1, 1)
			m, err := sub.Recv(t.Context())
			require.NoError(t, err)
			require.NoError(t, m.Ack(t.Context()))
		}
		require.NoError(t, sub.Close())

		require.Positive(t, frames.Load())
		require.Less(t, frames.Load(), int64(events/20))
	})
}

// countAckFrames counts the frames with acks that reach the server from now on.
func (w *world) countAckFrames() *atomic.Int64 {
	frames := new(atomic.Int64)
	w.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.PersistentSubscriptionAckEvents {
			frames.Add(1)
		}
		return eventstoretest.Pass
	})
	return frames
}
