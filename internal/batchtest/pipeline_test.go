package batchtest_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/faultnet"
	"github.com/goeventstore/eventstore/internal/scripted"
	"github.com/goeventstore/eventstore/server"
)

const distantRoundTrip = 50 * time.Millisecond

// distantClient returns another client of the server.
func (r *recorder) distantClient(bytesPerSecond int, opts ...eventstore.Option) *eventstore.Client {
	distance := faultnet.Distance{Inner: r.Server, RoundTrip: distantRoundTrip, BytesPerSecond: bytesPerSecond}
	return r.Client(r.t, append(opts, eventstore.WithDialer(distance.Dial))...)
}

// The time is virtual, so the result does not depend on the machine. The load runs for 30 round trips or more, after
// three in which the client learns the last event number.
func TestRateWithADistantServer(t *testing.T) {
	for name, test := range map[string]struct {
		load           appendLoad
		bytesPerSecond int
		login          string
		least          float64 // of the rate of appends that are sent one by one
	}{
		"4 pending":                {appendLoad{pending: 4, size: 256}, 0, "admin", 0.9},
		"20 pending":               {appendLoad{pending: 20, size: 256}, 0, "admin", 0.9},
		"128 pending":              {appendLoad{pending: 128, size: 256}, 0, "admin", 0.9},
		"1024 pending":             {appendLoad{pending: 1024, size: 256}, 0, "admin", 0.9},
		"128 callers":              {appendLoad{pending: 128, size: 256, callers: true}, 0, "ops", 0.9},
		"pauses":                   {appendLoad{pending: 128, size: 256, pause: 400 * time.Microsecond}, 0, "admin", 0.8},
		"large events":             {appendLoad{pending: 32, size: 20_000}, 12_000_000, "admin", 0.8},
		"limited bandwidth":        {appendLoad{pending: 128, size: 2000}, 12_000_000, "admin", 0.9},
		"a server that reorders":   {appendLoad{pending: 128, size: 256}, 0, "ops", 0.85},
		"1024, server reorders":    {appendLoad{pending: 1024, size: 256}, 0, "ops", 0.85},
		"exact versions":           {appendLoad{pending: 128, size: 256, exact: true}, 0, "admin", 0.9},
		"exact versions, reorders": {appendLoad{pending: 128, size: 256, exact: true}, 0, "ops", 0.85},
	} {
		t.Run(name, func(t *testing.T) {
			record(t, server.Dialect2310(), func(t *testing.T, r *recorder) {
				c, load := r.distantClient(test.bytesPerSecond, eventstore.WithCredentials(test.login, "changeit")), test.load
				if !load.exact {
					load.run(t, c, "together", 3*load.pending)
				}
				together := load.run(t, c, "together", 30*load.pending)
				load.oneByOne = true
				ratio := load.run(t, c, "one by one", 30*load.pending).Seconds() / together.Seconds()
				t.Logf("%.3f times the rate of appends that are sent one by one", ratio)
				require.GreaterOrEqual(t, ratio, test.least)
			})
		})
	}
}

// The time is virtual, and only the server needs any.
func TestRateWithACostlyServer(t *testing.T) {
	for _, load := range []appendLoad{{pending: 128}, {pending: 1024}, {pending: 128, callers: true}} {
		synctest.Test(t, func(t *testing.T) {
			network := scripted.Listen(t, scripted.Identified(costly(time.Sleep)))
			c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial))
			require.NoError(t, err)
			t.Cleanup(func() { _ = c.Close() })
			const appends = 10_240
			load.size = 256
			require.Less(t, load.run(t, c, "s", appends), appends*(50+13)*time.Microsecond/4)
		})
	}
}

// A client appends an event each millisecond with guessed versions, when another writer stores events. All appends
// succeed. Their order holds, unless the other writer stores exactly as many events as a request has. Then the client
// logs a warning.
func TestAnotherWriterInterruptsGuessedVersions(t *testing.T) {
	for others := 1; others <= 8; others++ {
		record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
			var log bytes.Buffer
			c := r.distantClient(0, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
			var pending []*eventstore.PendingWrite
			for n := range 1000 {
				pending = append(pending, c.AppendAsync(t.Context(), "s", eventstore.Any, words(fmt.Sprint(n))))
				time.Sleep(time.Millisecond)
				switch n {
				case 400:
					r.start(eventstore.Any, many(others))
				case 800: // the client does not guess any more
					r.start(eventstore.Any, many(8))
				}
			}
			require.NoError(t, c.Shutdown(t.Context()))
			stored := strings.Fields(r.stored())
			require.Len(t, stored, 1000+others+8)
			misplaced, previous := 0, eventstore.NoStream
			for n, p := range pending {
				result, err := p.Wait(t.Context())
				require.NoError(t, err)
				require.Equal(t, fmt.Sprint(n), stored[result.First])
				if result.First < previous {
					misplaced++
				}
				previous = result.First
			}
			require.Equal(t, others/8, misplaced, "after %d other events", others)
			require.Equal(t, misplaced, strings.Count(log.String(), "stored after later ones"))
		})
	}
}

// The client has learned where the stream ends. Then something happens after which a guess could be right by accident.
func TestGuessesAfterAnUnexpectedEnd(t *testing.T) {
	for name, test := range map[string]struct {
		login  string
		happen func(t *testing.T, r *recorder, other *eventstore.Client)
	}{
		"an outdated version": {"admin", func(_ *testing.T, r *recorder, _ *eventstore.Client) {
			r.start(eventstore.NoStream, words("refused"))
		}},
		"a commit": {"admin", func(t *testing.T, r *recorder, _ *eventstore.Client) {
			tx, err := r.c.StartTransaction(t.Context(), "s", eventstore.Any)
			require.NoError(t, err)
			require.NoError(t, tx.Write(t.Context(), many(len(strings.Fields(r.stored())))))
			_, err = tx.Commit(t.Context())
			require.NoError(t, err)
		}},
		"another writer, and a server that reorders": {"ops", func(t *testing.T, _ *recorder, other *eventstore.Client) {
			_, err := other.Append(t.Context(), "s", eventstore.Any, words("other"))
			require.NoError(t, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			for before := 2; before <= 24; before++ {
				record(t, server.Dialect2310(), func(t *testing.T, r *recorder) {
					other := r.c
					r.c = r.distantClient(0, eventstore.WithCredentials(test.login, "changeit"))
					appendLoad{pending: before, size: 1}.run(t, r.c, "s", before)
					test.happen(t, r, other)
					var want []string
					for n := range 60 {
						want = append(want, fmt.Sprint(n))
						r.start(eventstore.Any, words(want[n]))
						time.Sleep(90 * time.Microsecond)
					}
					time.Sleep(time.Second)
					require.Contains(t, r.stored(), strings.Join(want, " "), "after %d events", before)
				})
			}
		})
	}
}
