package persistent_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
)

var bothProtocols = []setup{tcp2310, grpc261}

// load is a backlog, and the workers that handle it.
type load struct {
	events, handlers int
	workers          int // default: 1
	size             int // of the data of an event
	roundTrip        time.Duration
	link             func(faultnet.Dialer) faultnet.Dialer // between the delay and the server; may be nil
	takes            func(n int64) time.Duration
	failsFirst       func(n int64) int  // how often a good message fails; may be nil
	isBad            func(n int64) bool // it always fails; may be nil
	cfg              persistent.Config
	settings         func(*persistent.Settings) // may be nil
}

// outcome is what the handlers of a load have seen.
type outcome struct {
	mu          sync.Mutex
	calls       []call
	mostRetries int // of a good message
	mostHeld    int // by a worker
	took        time.Duration
}

type call struct {
	number       int64
	begun, ended time.Time
}

func always(d time.Duration) func(int64) time.Duration { return func(int64) time.Duration { return d } }

func onePercent(n int64) bool { return n%100 == 37 }

func (w *world) fill(events, size int) {
	w.t.Helper()
	all := slices.Repeat([]eventstore.EventData{{Type: "job", Data: make([]byte, size)}}, events)
	for part := range slices.Chunk(all, 500_000/(size+100)) {
		_, err := w.client.Append(w.t.Context(), stream, eventstore.Any, part)
		require.NoError(w.t, err)
	}
}

// far returns another client, which has the same protocol and log.
func (w *world) far(roundTrip time.Duration, link func(faultnet.Dialer) faultnet.Dialer) *eventstore.Client {
	w.t.Helper()
	distance := faultnet.Distance{Inner: w.server, RoundTrip: roundTrip}
	if link != nil {
		distance.Inner = link(w.server)
	}
	c, err := eventstore.Connect(w.t.Context(), w.target, eventstore.WithDialer(distance.Dial),
		eventstore.WithLogger(slog.New(slog.NewTextHandler(w.log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, c.Close()) })
	return c
}

// work runs a load until each good message is handled. It requires that none is handled twice, then or later.
func (w *world) work(l load) *outcome {
	w.t.Helper()
	w.fill(l.events, l.size)
	settings, o := persistent.DefaultSettings(), new(outcome)
	if l.settings != nil {
		l.settings(&settings)
	}
	missing, attempts := map[int64]bool{}, map[int64]int{}
	for n := range int64(l.events) {
		if l.isBad == nil || !l.isBad(n) {
			missing[n] = true
		}
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	done, begun := make(chan struct{}), time.Now()
	l.cfg.Stream, l.cfg.Group = stream, group
	l.cfg.OnNotice = func(n persistent.Notice) {
		if n.Kind == persistent.NoticeLost || n.Kind == persistent.NoticeRejoined {
			w.t.Error(n)
		}
	}
	var running sync.WaitGroup
	for range max(l.workers, 1) {
		sub, err := persistent.CreateAndJoin(ctx, w.far(l.roundTrip, l.link), l.cfg, settings)
		require.NoError(w.t, err)
		handle := func(_ context.Context, m *persistent.Message) error {
			n, called, stats := m.Event.Number, time.Now(), sub.Stats()
			time.Sleep(l.takes(n))
			o.mu.Lock()
			defer o.mu.Unlock()
			o.calls = append(o.calls, call{n, called, time.Now()})
			o.mostHeld = max(o.mostHeld, stats.InFlight+stats.Buffered)
			if l.isBad != nil && l.isBad(n) {
				return errors.New("broken")
			}
			attempts[n]++
			if l.failsFirst != nil && attempts[n] <= l.failsFirst(n) {
				return errors.New("not yet")
			}
			if !missing[n] {
				w.t.Errorf("event %d was handled twice", n)
				return nil
			}
			delete(missing, n)
			o.mostRetries = max(o.mostRetries, m.Retries)
			if len(missing) == 0 {
				close(done)
			}
			return nil
		}
		running.Go(func() {
			if err := errors.Join(sub.Run(ctx, l.handlers, handle), sub.Close()); err != nil { //nolint:contextcheck // Close takes none
				w.t.Error(err)
			}
		})
	}
	select {
	case <-done:
	case <-time.After(4 * time.Hour):
	}
	o.took = time.Since(begun)
	time.Sleep(40 * time.Second)
	cancel()
	running.Wait()
	require.Empty(w.t, missing)
	return o
}

// busy returns which part of the time the handlers have worked, from the first tenth of the events to the last event.
func (o *outcome) busy(l load) float64 {
	firstCall := func(n int) time.Time {
		return o.calls[slices.IndexFunc(o.calls, func(c call) bool { return c.number == int64(n) })].begun
	}
	from, to := firstCall(l.events/10), firstCall(l.events-1)
	var sum time.Duration
	for _, c := range o.calls {
		sum += max(min(c.ended.Sub(from), to.Sub(from))-max(c.begun.Sub(from), 0), 0)
	}
	return float64(sum) / float64(to.Sub(from)) / float64(l.handlers*max(l.workers, 1))
}

// A worker changes its window only while no handler has a message within its timeout, so the change repeats no message.
func TestTheDefaultsKeepHandlersBusyAndRepeatNothing(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	for _, takes := range testenv.ByLane([]time.Duration{ms, 20 * s}, []time.Duration{ms, 10 * ms, 100 * ms, s, 2 * s, 4 * s, 10 * s, 20 * s}) {
		for _, handlers := range testenv.ByLane([]int{1, 12}, []int{1, 8, 12, 64}) {
			for _, failing := range testenv.ByLane([]int{1}, []int{0, 1}) {
				for _, roundTrip := range testenv.ByLane([]time.Duration{20 * ms}, []time.Duration{0, 20 * ms}) {
					l := load{handlers: handlers, roundTrip: roundTrip, takes: always(takes)}
					l.events = min(handlers*max(int(200*s/takes), 200), testenv.ByLane(2000, 5000)+handlers*testenv.ByLane(200, 500))
					if takes == ms { // a change of the window takes some round trips
						l.events = max(l.events, handlers*testenv.ByLane(1000, 1500))
					}
					if failing > 0 {
						l.isBad = onePercent
					}
					t.Run(fmt.Sprintf("%d handlers of %v, %d%% fail, round trip %v", handlers, takes, failing, roundTrip), func(t *testing.T) {
						inWorlds(t, testenv.ByLane(bothProtocols[:1], bothProtocols), func(t *testing.T, w *world) {
							o := w.work(l)
							t.Logf("busy %.2f, most retries %d, most messages %d", o.busy(l), o.mostRetries, o.mostHeld)
							require.GreaterOrEqual(t, o.busy(l), 0.8)
							require.LessOrEqual(t, o.mostRetries, 3)
						})
					})
				}
			}
		}
	}
}

func TestChangingHandlerTimesRepeatNothing(t *testing.T) {
	for name, takes := range map[string]func(int64) time.Duration{
		"a sudden slowdown": func(n int64) time.Duration {
			if n > 1000 && n < 1100 {
				return 20 * time.Second
			}
			return time.Millisecond
		},
		"a few slow ones": func(n int64) time.Duration {
			if n%300 == 299 {
				return 20 * time.Second
			}
			return time.Millisecond
		},
		"any time": func(n int64) time.Duration {
			return time.Millisecond << rand.New(rand.NewPCG(uint64(n), 1)).IntN(15)
		},
	} {
		loads := []load{{handlers: 4, workers: 2}, {handlers: 1}}
		for _, l := range testenv.ByLane(loads[:1], loads) {
			l.events, l.roundTrip, l.takes, l.isBad = testenv.ByLane(1500, 5000), 20*time.Millisecond, takes, onePercent
			t.Run(fmt.Sprintf("%s, %d handlers", name, l.handlers), func(t *testing.T) {
				inWorlds(t, testenv.ByLane([]setup{grpc261}, everywhere), func(t *testing.T, w *world) {
					o := w.work(l)
					t.Logf("busy %.2f, most retries %d, most messages %d", o.busy(l), o.mostRetries, o.mostHeld)
					require.Less(t, o.mostRetries, persistent.DefaultSettings().MaxRetries)
				})
			})
		}
	}
}

// The server forgets the number of retries at each change of the window. The slow message causes such changes, which
// also hit the other bad messages between their attempts.
func TestASlowBadMessageIsParkedOnAnOldServer(t *testing.T) {
	inWorlds(t, []setup{tcp41}, func(t *testing.T, w *world) {
		o := w.work(load{events: 1500, handlers: 1, roundTrip: 20 * time.Millisecond, isBad: onePercent, takes: func(n int64) time.Duration {
			if n == 337 {
				return 20 * time.Second
			}
			return time.Millisecond
		}})
		attempts := map[int64]int{}
		for _, c := range o.calls {
			attempts[c.number]++
			require.LessOrEqual(t, attempts[c.number], 1+persistent.DefaultSettings().MaxRetries, "event %d", c.number)
		}
	})
}

func TestRetriesCountOnAfterAResizeOnAnOldServer(t *testing.T) {
	inWorlds(t, []setup{tcp41}, func(t *testing.T, w *world) {
		w.fill(1, 0)
		sub, err := persistent.CreateAndJoin(t.Context(), w.far(20*time.Millisecond, nil), persistent.Config{Stream: stream, Group: group}, persistent.DefaultSettings())
		require.NoError(t, err)
		var retries []int
		w.runFor(sub, 5*time.Minute, 1, func(m *persistent.Message) error {
			if m.Event.Number > 0 {
				return nil
			}
			retries = append(retries, m.Retries)
			if len(retries) == 6 {
				w.fill(200, 0) // the window grows
			}
			return errors.New("broken")
		})
		require.Positive(t, sub.Stats().Resizes)
		require.Equal(t, []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10}, retries)
	})
}

// The run looks like an outage, so the default window takes ten messages at a time through their retries.
func TestARunOfBadMessagesDelaysTheGoodOnesUnlessWindowIsSet(t *testing.T) {
	for window, longest := range map[int]time.Duration{0: 15 * time.Minute, 128: 5 * time.Second} {
		inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
			o := w.work(load{events: 300, handlers: 2, takes: always(time.Millisecond), isBad: func(n int64) bool { return n < 100 }, cfg: persistent.Config{Window: window}})
			require.Less(t, o.took, longest)
			require.Equal(t, window == 0, o.took > 5*time.Minute)
		})
	}
}

func TestAWindowThatMayNotGrowIsReported(t *testing.T) {
	for advice, l := range map[string]load{
		"increase Config.Window": {cfg: persistent.Config{Window: 10}},
		"between pinned workers": {settings: func(s *persistent.Settings) { s.Strategy = persistent.StrategyPinned }},
		"too few retries":        {settings: func(s *persistent.Settings) { s.MaxRetries = 2 }},
		"or run more workers":    {size: 300_000},
	} {
		l.events, l.handlers, l.takes, l.isBad = 40, 2, always(10*time.Millisecond), func(n int64) bool { return n%2 == 0 }
		inWorlds(t, []setup{tcp2310}, func(t *testing.T, w *world) {
			o := w.work(l)
			require.LessOrEqual(t, o.mostHeld, 10)
			require.Zero(t, o.mostRetries)
			require.Contains(t, w.log.String(), advice)
		})
	}
}

func TestAnExplicitWindowIsAnUpperLimit(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.work(load{events: 60, handlers: 2, takes: always(4 * time.Second), cfg: persistent.Config{Window: 50}})
		require.Contains(t, w.log.String(), "lower Config.Window")
	})
}

// It learns the timeout once 10 messages have arrived. Before that, it drops the copies of those that it has acked.
func TestAWorkerThatIsNotToldTheTimeoutRepeatsNothing(t *testing.T) {
	for _, events := range []int{3, 30} {
		inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
			w.fill(events, 0)
			require.NoError(t, persistent.Create(t.Context(), w.client, stream, group, settingsWith(func(s *persistent.Settings) { s.MessageTimeout = 3 * time.Second })))
			sub, calls := w.join(persistent.Config{Stream: stream, Group: group}), 0
			w.runFor(sub, 5*time.Minute, 1, func(*persistent.Message) error {
				calls++
				time.Sleep(2 * time.Second)
				return nil
			})
			require.Equal(t, events, calls)
		})
	}
}

// runFor runs a handler for some time, and closes the subscription.
func (w *world) runFor(sub *persistent.Subscription, d time.Duration, handlers int, h func(*persistent.Message) error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), d)
	defer cancel()
	require.NoError(w.t, sub.Run(ctx, handlers, func(_ context.Context, m *persistent.Message) error { return h(m) }))
	require.NoError(w.t, sub.Close())
}

func (w *world) createAndJoin(cfg persistent.Config) *persistent.Subscription {
	w.t.Helper()
	cfg.Group = group
	sub, err := persistent.CreateAndJoin(w.t.Context(), w.client, cfg, persistent.DefaultSettings())
	require.NoError(w.t, err)
	return sub
}

func TestASlowCallerOfRecvGetsEachMessageOnce(t *testing.T) {
	inWorlds(t, everywhere, func(t *testing.T, w *world) {
		w.fill(30, 0)
		sub := w.createAndJoin(persistent.Config{Stream: stream})
		for n := range 30 {
			m := take(t, sub, n)[0]
			time.Sleep(4 * time.Second)
			require.NoError(t, m.Ack(t.Context()))
		}
		require.Empty(t, w.drain(sub))
	})
}

func TestAnOutageDoesNotParkTheBacklog(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		w.fill(4000, 0)
		sub, err := persistent.CreateAndJoin(t.Context(), w.far(20*time.Millisecond, nil), persistent.Config{Stream: stream, Group: group}, persistent.DefaultSettings())
		require.NoError(t, err)
		w.runFor(sub, 2*time.Minute, 8, func(m *persistent.Message) error {
			time.Sleep(time.Millisecond)
			if m.Event.Number < 2000 {
				return nil
			}
			return errors.New("the database is down")
		})
		parked, err := w.server.Admin(t).ParkedCount(t.Context(), stream, group)
		require.NoError(t, err)
		require.LessOrEqual(t, parked, int64(256))
	})
}

func TestAHandlerThatHangsDoesNotStopTheOthers(t *testing.T) {
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		o := w.work(load{events: 500, handlers: 4, roundTrip: 20 * time.Millisecond, takes: func(n int64) time.Duration {
			if n == 0 {
				return 20 * time.Second
			}
			return time.Millisecond
		}})
		require.Zero(t, o.calls[499].number, "it was the last one to finish")
	})
}

// Each moment of a change of the window is tried.
func TestCloseDuringAResizeLosesNoAck(t *testing.T) {
	for after := 90 * time.Millisecond; after < 300*time.Millisecond; after += testenv.ByLane(30*time.Millisecond, 3*time.Millisecond) {
		inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
			w.fill(200, 0)
			c, calls := w.far(20*time.Millisecond, nil), 0
			sub, err := persistent.CreateAndJoin(t.Context(), c, persistent.Config{Stream: stream, Group: group}, persistent.DefaultSettings())
			require.NoError(t, err)
			w.runFor(sub, after, 1, func(*persistent.Message) error {
				calls++
				return nil
			})
			require.NoError(t, c.Close())
			require.Len(t, w.drain(w.join(persistent.Config{Stream: stream, Group: group})), 200-calls)
		})
	}
}
