package catchup

import (
	"context"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

func listened(ctx context.Context, c *es.Client, cfg listener.Config) events {
	return func(yield func(es.ResolvedEvent, error) bool) {
		var l *listener.Listener
		l, err := listener.New(c, cfg, func(_ context.Context, e es.ResolvedEvent) error {
			if !yield(e, nil) {
				l.Stop()
			}
			return nil
		})
		if err == nil {
			err = l.Run(ctx)
		}
		if err != nil {
			yield(es.ResolvedEvent{}, err)
		}
	}
}

// A catch-up takes few round trips. The limits are for a new client, with hooks, that reads 100,000 events of 256
// bytes. Over gRPC, a call gets 16 MiB in a round trip. Over TCP, the window has room for 2,048 events.
func TestRoundTripsOfACatchUp(t *testing.T) {
	testenv.FullLaneOnly(t)
	const n, overTCP = 100_000, 55
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, n, eventSize)
		ctx, where := t.Context(), es.StreamPrefix("account-")
		for _, tt := range []struct {
			name string
			read func(*es.Client) events
			grpc int
		}{
			{"ReadStream", func(c *es.Client) events { return c.ReadStream(ctx, stream, es.Start) }, 5},
			{"ReadAll", func(c *es.Client) events { return c.ReadAll(ctx, es.Start) }, 5},
			{"an aggregate", func(c *es.Client) events { return engine.Events(ctx, engine.OnServer(c), stream, 0) }, 6},
			{"a subscription to a stream", func(c *es.Client) events { return subscribed(ctx, c, subscription.Config{Stream: stream}) }, 5},
			{"a subscription to $all", func(c *es.Client) events { return subscribed(ctx, c, subscription.Config{Stream: es.AllStreams}) }, 6},
			{"a listener with a filter", func(c *es.Client) events {
				return listened(ctx, c, listener.Config{Stream: es.AllStreams, Where: where})
			}, 5},
		} {
			for target, most := range map[string]int{w.AdminURL(): overTCP, w.grpc(): tt.grpc} {
				// The order of goroutines within one instant of virtual time is not fixed, and on a busy machine about
				// one subscription in ten needs a round trip more. So the best of several runs counts.
				trips := math.MaxInt
				for run := 0; run < 6 && trips > most; run++ {
					c := w.far(t, target, es.WithHooks(new(calls)))
					start := time.Now()
					take(t, tt.read(c), n, func(int64) { trips = int(time.Since(start) / roundTrip) })
					t.Logf("%s at %s: %d round trips", tt.name, target[:4], trips)
					require.NoError(t, c.Close())
				}
				require.LessOrEqual(t, trips, most, "%s at %s", tt.name, target)
			}
		}
	})
}

func TestRoundTripsOfShortReads(t *testing.T) {
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, 3000, eventSize)
		w.write(t, "account-2", 400, eventSize)
		for protocol, target := range w.targets() {
			c := w.far(t, target)
			trips := func(read events, want int) int {
				begun, n := time.Now(), 0
				for _, err := range read {
					require.NoError(t, err)
					n++
				}
				require.Equal(t, want, n)
				return int(time.Since(begun) / roundTrip)
			}
			ctx := t.Context()
			require.Equal(t, 1, trips(engine.Events(ctx, engine.OnServer(c), "account-2", 0), 400), protocol)
			require.Equal(t, 3, trips(engine.Events(ctx, engine.OnServer(c), stream, 0), 3000), protocol)
			require.Equal(t, 1, trips(c.ReadStream(ctx, "account-2", es.Start), 400), protocol)
			require.Equal(t, 1, trips(c.ReadStream(ctx, stream, es.End, es.Backward(), es.Limit(1)), 1), protocol)
			require.Equal(t, 3, trips(c.ReadStream(ctx, stream, es.End, es.Backward()), 3000), protocol)
		}
	})
}

// Each further call of a read proves its node by its first event, and does not wait for a probe.
func TestAFurtherCallCostsOneRoundTrip(t *testing.T) {
	const n = 5000
	inWorld(t, server.Dialect261(), func(t *testing.T, w *world) {
		w.write(t, stream, n, eventSize)
		for _, tt := range []struct {
			source         string
			readers, trips int
		}{
			{stream, 1, 2},
			{stream, 10, 3}, // only four of them keep a call open
			{es.AllStreams, 1, 2},
			{es.AllStreams, 10, 4}, // the other six need a call to find the end
		} {
			c := w.far(t, w.grpc())
			begun := time.Now()
			got := make([][]string, tt.readers)
			errs := make([]error, tt.readers)
			var running sync.WaitGroup
			for i := range tt.readers {
				running.Go(func() { got[i], errs[i] = textsOf(c.ReadStream(t.Context(), tt.source, es.Start), func([]string) {}) })
			}
			running.Wait()
			for i := range tt.readers {
				require.NoError(t, errs[i])
				require.Len(t, got[i], n)
			}
			require.Equal(t, tt.trips, int(time.Since(begun)/roundTrip), "%d readers of %s", tt.readers, tt.source)
		}
	})
}
