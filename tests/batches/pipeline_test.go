package batches_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

const distantRoundTrip = 50 * time.Millisecond

// distantClient returns another client of the server.
func (r *recorder) distantClient(bytesPerSecond int, opts ...eventstore.Option) *eventstore.Client {
	distance := faultnet.Distance{Inner: r.Server, RoundTrip: distantRoundTrip, BytesPerSecond: bytesPerSecond}
	return r.Client(r.t, append(opts, eventstore.WithDialer(distance.Dial))...)
}

// A steady load stores all its pending appends in the time that a single append takes. So they do not wait for each other.
// The time is virtual. The server reorders the requests of ops, and not those of admin.
func TestASteadyLoadLosesNoRoundTrip(t *testing.T) {
	for _, login := range []string{"admin", "ops"} {
		for name, load := range map[string]appendLoad{
			"20 pending":     {pending: 20},
			"128 pending":    {pending: 128},
			"1024 pending":   {pending: 1024},
			"128 callers":    {pending: 128, callers: true},
			"exact versions": {pending: 128, exact: true},
		} {
			t.Run(login+", "+name, func(t *testing.T) {
				record(t, server.Dialect2310(), func(t *testing.T, r *recorder) {
					const warmUp, rounds = 10, 30
					c := r.distantClient(0, eventstore.WithCredentials(login, "changeit"))
					single := appendLoad{pending: 1}.run(t, c, "single", 1)
					lastStored := func() int {
						last, err := r.c.ReadEvent(t.Context(), "s", eventstore.End)
						require.NoError(t, err)
						return int(last.Event.Number)
					}
					var running sync.WaitGroup
					defer running.Wait()
					load.size = 256
					running.Go(func() { load.run(t, c, "s", (warmUp+rounds+2)*load.pending) })
					time.Sleep(warmUp*single + single/2)
					before := lastStored()
					time.Sleep(rounds * single)
					require.GreaterOrEqual(t, lastStored()-before, rounds*load.pending)
				})
			})
		}
	}
}

// The time is virtual, so the result does not depend on the machine. The load runs for 30 round trips or more, after
// three in which the client learns the last event number. The limits leave room for one more round trip, which depends on
// the schedule of the goroutines.
func TestRateWithADistantServer(t *testing.T) {
	for name, test := range map[string]struct {
		load           appendLoad
		bytesPerSecond int
		login          string
		least          float64 // of the rate of appends that are sent one by one
	}{
		"4 pending":                {appendLoad{pending: 4, size: 256}, 0, "admin", 0.95},
		"20 pending":               {appendLoad{pending: 20, size: 256}, 0, "admin", 0.95},
		"128 pending":              {appendLoad{pending: 128, size: 256}, 0, "admin", 0.95},
		"1024 pending":             {appendLoad{pending: 1024, size: 256}, 0, "admin", 0.95},
		"128 callers":              {appendLoad{pending: 128, size: 256, callers: true}, 0, "ops", 0.95},
		"pauses":                   {appendLoad{pending: 128, size: 256, pause: 400 * time.Microsecond}, 0, "admin", 0.85},
		"large events":             {appendLoad{pending: 32, size: 20_000}, 12_000_000, "admin", 0.85},
		"limited bandwidth":        {appendLoad{pending: 128, size: 2000}, 12_000_000, "admin", 0.93},
		"a server that reorders":   {appendLoad{pending: 128, size: 256}, 0, "ops", 0.93},
		"1024, server reorders":    {appendLoad{pending: 1024, size: 256}, 0, "ops", 0.93},
		"exact versions":           {appendLoad{pending: 128, size: 256, exact: true}, 0, "admin", 0.95},
		"exact versions, reorders": {appendLoad{pending: 128, size: 256, exact: true}, 0, "ops", 0.9},
	} {
		t.Run(name, func(t *testing.T) {
			if test.load.pending > 20 {
				testenv.FullLaneOnly(t)
			}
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
// logs a warning. With StreamExists the client does not guess, so the order always holds.
func TestAnotherWriterInterruptsGuessedVersions(t *testing.T) {
	type interruption struct {
		expected          eventstore.ExpectedVersion
		others, misplaced int
	}
	var tests []interruption
	for others := 1; others <= 8; others++ {
		tests = append(tests, interruption{eventstore.Any, others, others / 8}, interruption{eventstore.StreamExists, others, 0})
	}
	for _, test := range tests {
		record(t, server.Dialect41(), func(t *testing.T, r *recorder) {
			r.succeeds(r.start(eventstore.NoStream, words("first")), 0)
			var log bytes.Buffer
			c := r.distantClient(0, eventstore.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
			var pending []*eventstore.PendingWrite
			for n := range 1000 {
				pending = append(pending, c.AppendAsync(t.Context(), "s", test.expected, words(fmt.Sprint(n))))
				time.Sleep(time.Millisecond)
				switch n {
				case 400:
					r.start(eventstore.Any, many(test.others))
				case 800: // the client does not guess any more
					r.start(eventstore.Any, many(8))
				}
			}
			require.NoError(t, c.Shutdown(t.Context()))
			stored := strings.Fields(r.stored())
			require.Len(t, stored, 1+1000+test.others+8)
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
			require.Equal(t, test.misplaced, misplaced, "%+v", test)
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
