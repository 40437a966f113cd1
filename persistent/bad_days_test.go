package persistent_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
)

var (
	errRefused = errors.New("the service refused the call")
	errCrash   = errors.New("the process dies")
)

// attempt is a call of a handler during the trouble.
type attempt struct {
	worker  int
	since   time.Duration // the trouble began
	isFirst bool          // it has the message with which the trouble began
}

// trouble returns how much longer a call takes than usual, and its result. It is never called concurrently.
type trouble func(attempt) (time.Duration, error)

// badDay is a load whose handlers run into trouble for a while.
type badDay struct {
	workers, handlers int
	takes, roundTrip  time.Duration
	backlog           int
	perSecond         int   // events that are written meanwhile
	begins            int64 // with the call for this event
	lasts             time.Duration
	trouble           func() trouble
}

func outage(failsAfter time.Duration) func() trouble {
	return func() trouble {
		return func(attempt) (time.Duration, error) { return failsAfter, errRefused }
	}
}

func rateLimit(calls int, period time.Duration) func() trouble {
	return func() trouble {
		used := map[time.Duration]int{}
		return func(a attempt) (time.Duration, error) {
			used[a.since/period]++
			if used[a.since/period] > calls {
				return 0, errRefused
			}
			return 0, nil
		}
	}
}

// brokenReplica fails all calls of the first worker. If it is the only one, that is an outage.
func brokenReplica() trouble {
	return func(a attempt) (time.Duration, error) {
		if a.worker == 0 {
			return 0, errRefused
		}
		return 0, nil
	}
}

func slowdown(by time.Duration) func() trouble {
	return func() trouble {
		calls := 0
		return func(attempt) (time.Duration, error) {
			calls++
			return by - time.Duration(calls%3)*time.Second, nil // so that the handlers do not finish together
		}
	}
}

// crashLoop has one message that kills each worker that handles it. The worker is restarted after a second.
func crashLoop(diesAfter time.Duration) func() trouble {
	return func() trouble {
		return func(a attempt) (time.Duration, error) {
			if a.isFirst {
				return diesAfter, errCrash
			}
			return 0, nil
		}
	}
}

// harm is what a bad day has done to the good messages.
type harm struct{ parked, repeated int }

func (h harm) sum() int { return h.parked + h.repeated }

// consumer joins the group with w.client, and calls a handler concurrently until ctx is done.
type consumer func(ctx context.Context, w *world, handlers int, h func(*persistent.Message) error)

// withDefaults is the consumer under test.
func withDefaults(ctx context.Context, w *world, handlers int, h func(*persistent.Message) error) {
	sub, err := persistent.CreateAndJoin(ctx, w.client, persistent.Config{Stream: stream, Group: group}, persistent.DefaultSettings())
	if err != nil {
		w.t.Error(err)
		return
	}
	err = sub.Run(ctx, handlers, func(_ context.Context, m *persistent.Message) error { return h(m) })
	if err != nil {
		w.t.Error(err)
	}
	_ = sub.Close() //nolint:contextcheck // Close takes none. It fails after a crash.
}

// withFixedWindow is the consumer to compare with. Config.Window alone is only an upper limit, so it calls Recv, which never
// reads the group's timeout, and claims a timeout with which no message is late. Its backoff is that of Run.
func withFixedWindow(ctx context.Context, w *world, handlers int, h func(*persistent.Message) error) {
	sub, err := persistent.Join(ctx, w.client, persistent.Config{Stream: stream, Group: group, Window: 10, MessageTimeout: 24 * time.Hour, MaxRetries: 10})
	if err != nil {
		w.t.Error(err)
		return
	}
	var running sync.WaitGroup
	for range handlers {
		running.Go(func() {
			for m, err := range sub.Messages(ctx) {
				if err != nil {
					return
				}
				begun := time.Now()
				err = h(m)
				backoff := min(100*time.Millisecond<<min(m.Retries, 16), 30*time.Second)
				switch {
				case err == nil:
					_ = m.Ack(ctx) // a stale message comes again, and is counted then
				case m.Retries >= 10:
					_ = m.Nack(ctx, persistent.ActionPark, err.Error())
				default:
					_ = m.RetryAfter(ctx, min(backoff/2+rand.N(backoff), 27*time.Second-time.Since(begun)), err.Error())
				}
			}
		})
	}
	running.Wait()
	assert.Zero(w.t, sub.Stats().Resizes)
	_ = sub.Close() //nolint:contextcheck // as above
}

// process is the network of a worker. Once its context is done, nothing reaches the server any more.
type process struct {
	faultnet.Dialer
	alive context.Context //nolint:containedctx // one run of the worker
}

func whileAlive(alive context.Context) func(faultnet.Dialer) faultnet.Dialer {
	return func(inner faultnet.Dialer) faultnet.Dialer { return process{inner, alive} }
}

func (p process) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if p.alive.Err() != nil {
		return nil, errCrash
	}
	c, err := p.Dialer.Dial(ctx, network, addr)
	if err == nil {
		context.AfterFunc(p.alive, func() { _ = c.Close() }) //nolint:contextcheck // the connection outlives ctx
	}
	return c, err
}

// tally has the calls of all workers on a bad day.
type tally struct {
	day     badDay
	trouble trouble

	mu           sync.Mutex
	begun        time.Time // the trouble
	busyUntil    time.Time // the latest end of a call
	handled      map[int64]bool
	successes    int
	troubleCalls int
}

// begin returns how long a call takes, and its result.
func (d *tally) begin(worker int, n int64) (takes time.Duration, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.begun.IsZero() && n == d.day.begins {
		d.begun = time.Now()
	}
	if !d.begun.IsZero() && time.Since(d.begun) < d.day.lasts {
		d.troubleCalls++
		takes, err = d.trouble(attempt{worker: worker, since: time.Since(d.begun), isFirst: n == d.day.begins})
	}
	takes += d.day.takes
	if time.Until(d.busyUntil) < takes {
		d.busyUntil = time.Now().Add(takes)
	}
	return takes, err
}

func (d *tally) succeed(n int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.handled[n] = true
	d.successes++
}

// isOver reports whether no message can come again, because there was no call for longer than the timeout.
func (d *tally) isOver() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.busyUntil) > 35*time.Second
}

// runProcess runs a worker until ctx is done or it crashes.
func (d *tally) runProcess(ctx context.Context, w world, worker int, consume consumer) {
	alive, crash := context.WithCancel(ctx)
	defer crash()
	w.client = w.far(d.day.roundTrip, whileAlive(alive))
	defer func() { assert.NoError(w.t, w.client.Close()) }()
	running, stop := context.WithCancel(ctx)
	defer stop()
	consume(running, &w, d.day.handlers, func(m *persistent.Message) error {
		takes, err := d.begin(worker, m.Event.Number)
		select {
		case <-time.After(takes):
		case <-alive.Done():
			return errCrash
		}
		if err == nil {
			d.succeed(m.Event.Number)
		}
		if errors.Is(err, errCrash) {
			crash()
			time.Sleep(time.Nanosecond) // the connections are closed before the worker can say goodbye
			stop()
		}
		return err
	})
}

// endure runs a bad day until each message is handled or parked.
func (w *world) endure(day badDay, consume consumer) harm {
	w.t.Helper()
	w.fill(day.backlog, 0)
	require.NoError(w.t, persistent.Create(w.t.Context(), w.client, stream, group, persistent.DefaultSettings()))
	d := &tally{day: day, trouble: day.trouble(), handled: map[int64]bool{}, busyUntil: time.Now()}
	ctx, cancel := context.WithCancel(w.t.Context())
	defer cancel()
	var running sync.WaitGroup
	for worker := range day.workers {
		running.Go(func() {
			for ctx.Err() == nil {
				d.runProcess(ctx, *w, worker, consume)
				time.Sleep(time.Second)
			}
		})
	}
	events := day.backlog
	for events < day.backlog+day.perSecond*int(day.lasts.Seconds()) {
		batch := max(day.perSecond/5, 1)
		w.fill(batch, 0)
		events += batch
		time.Sleep(time.Duration(batch) * time.Second / time.Duration(day.perSecond))
	}
	for !d.isOver() {
		time.Sleep(time.Second)
	}
	cancel()
	running.Wait()
	parked, err := w.server.Admin(w.t).ParkedCount(w.t.Context(), stream, group)
	require.NoError(w.t, err)
	require.Positive(w.t, d.troubleCalls)
	require.GreaterOrEqual(w.t, len(d.handled)+int(parked), events, "each message is handled or parked")
	h := harm{parked: int(parked), repeated: d.successes - len(d.handled)}
	_, err = day.trouble()(attempt{isFirst: true})
	if errors.Is(err, errCrash) && !d.handled[day.begins] {
		h.parked-- // that one was not good
	}
	return h
}

// compare requires that a bad day is not much worse with the defaults than with a fixed window of 10.
func (day badDay) compare(t *testing.T, s setup) {
	t.Helper()
	var got, fixed harm
	inWorlds(t, []setup{s}, func(_ *testing.T, w *world) { got = w.endure(day, withDefaults) })
	inWorlds(t, []setup{s}, func(_ *testing.T, w *world) { fixed = w.endure(day, withFixedWindow) })
	t.Logf("%s: %d parked and %d repeated; with a fixed window %d and %d", s.name, got.parked, got.repeated, fixed.parked, fixed.repeated)
	require.LessOrEqual(t, got.sum(), fixed.sum()*5/2+day.workers*day.handlers)
}

// On a bad day, a worker parks and repeats about as few good messages as with a fixed window of 10.
func TestABadDayIsNotMuchWorseThanWithAFixedWindow(t *testing.T) {
	testenv.FullLaneOnly(t)
	const ms, s = time.Millisecond, time.Second
	troubles := map[string]badDay{
		"an outage":               {trouble: outage(0), lasts: 150 * s},
		"a rate limit":            {trouble: rateLimit(4, s), lasts: 300 * s},
		"one broken replica":      {trouble: brokenReplica, lasts: 150 * s, takes: s},
		"a slowdown":              {trouble: slowdown(26 * s), lasts: 100 * s},
		"a crash loop":            {trouble: crashLoop(0), lasts: 20 * s},
		"a short outage":          {trouble: outage(0), lasts: 30 * s},
		"an outage with timeouts": {trouble: outage(10 * s), lasts: 300 * s},
	}
	loads := []struct {
		name                         string
		handlers, backlog, perSecond int
		begins                       int64
	}{
		{name: "a grown window", handlers: 8, backlog: 2500, begins: 1000},
		{name: "a new window", handlers: 16, backlog: 2000},
		{name: "live traffic", handlers: 8, perSecond: 20, begins: 40},
	}
	for name, day := range troubles {
		for _, l := range loads {
			for _, workers := range []int{1, 3} {
				day.workers, day.handlers, day.backlog, day.perSecond, day.begins = workers, l.handlers, l.backlog, l.perSecond, l.begins
				day.takes, day.roundTrip = cmp.Or(day.takes, 5*ms), 5*ms
				t.Run(fmt.Sprintf("%s, %d workers, %s", name, workers, l.name), func(t *testing.T) {
					for _, s := range []setup{tcp41, tcp2310, grpc261} {
						day.compare(t, s)
					}
				})
			}
		}
	}
}
