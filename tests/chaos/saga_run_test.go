package chaos_test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	waits "github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// sagaRun carries out a sagaPlan in a bubble.
type sagaRun struct {
	*sagaPlan
	t       *testing.T
	url     string
	dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	options []eventstore.Option // for the clients of the processes
	// disturb injects the faults of the server. It returns when they have ended, and is nil if there are none.
	disturb func()

	began       time.Time
	users       *eventstore.Client // has no faults of its own
	providers   *shopProviders
	isRecorded  atomic.Bool // New has returned in some process
	kills       atomic.Int64
	lostReplies atomic.Int64
	history     sagaHistory

	mu        sync.Mutex
	processes []*sagaProcess
	trace     strings.Builder
	problem   string // the first one
}

func (r *sagaRun) notef(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(&r.trace, "%v: %s\n", time.Since(r.began).Round(time.Millisecond), fmt.Sprintf(format, args...))
}

func (r *sagaRun) fail(problem string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problem = cmp.Or(r.problem, problem)
}

func (r *sagaRun) connect(opts ...eventstore.Option) *eventstore.Client {
	quick := eventstore.WithBackoff(func() backoff.BackOff { return waits.Doubling(time.Millisecond, 100*time.Millisecond) })
	client, err := eventstore.Connect(r.t.Context(), r.url, append(opts, quick, eventstore.WithLazyConnect())...)
	if err != nil { // a lazy client fails only for its arguments, and this is not the goroutine of the test
		panic(err)
	}
	return client
}

// store appends an event of a user. It tries until the event is stored or ctx is done.
func (r *sagaRun) store(ctx context.Context, stream, eventType string, fact shopFact) {
	for ctx.Err() == nil {
		if _, err := r.users.AppendOne(ctx, stream, eventstore.Any, eventstore.JSONEvent(eventType, fact)); err == nil {
			return
		}
		_ = waits.For(ctx, time.Second)
	}
}

func (r *sagaRun) act(actions []shopAction) {
	for _, a := range actions {
		time.Sleep(a.at - time.Since(r.began))

		fact := shopFact{Text: a.text}
		if a.due != 0 {
			fact.At = r.began.Add(a.due)
		}
		r.store(r.t.Context(), a.stream, a.eventType, fact)
	}
}

// play carries out the plan, and notes the first problem.
func (r *sagaRun) play() {
	r.began = time.Now()
	r.providers = &shopProviders{began: r.began, outages: r.outages}
	r.users = r.connect(eventstore.WithDialer(r.dial))
	defer func() { _ = r.users.Close() }()

	past := slices.IndexFunc(r.actions, func(a shopAction) bool { return a.at >= 0 })
	r.act(r.actions[:past])

	var last [2]*sagaProcess
	var working sync.WaitGroup
	working.Go(func() { r.act(r.actions[past:]) })
	working.Go(r.replayMeanwhile)
	for replica := range last {
		working.Go(func() { last[replica] = r.supervise(replica) })
	}
	if r.disturb != nil {
		working.Go(func() {
			r.disturb()
			r.history.outage = timeSpan{r.began, time.Now().Add(recoveryFromOutage)}
		})
	}
	working.Wait()

	time.Sleep(sagaUsersEnd - time.Since(r.began))
	r.waitIdle(last[0])
	for _, p := range last {
		p.end(false)
	}

	r.collect()
	r.fail(r.history.findProblem())
	if r.problem == "" {
		r.checkFinalReplay(last[0].release)
	}
}

// supervise runs the processes of a replica, and returns the last one, which has no faults.
func (r *sagaRun) supervise(replica int) *sagaProcess {
	for i, life := range r.lives[replica] {
		time.Sleep(life.after)
		now := time.Since(r.began)
		release, until := r.releaseAt(replica, now)
		if until == 0 {
			break
		}

		p := r.start(fmt.Sprintf("%c%d", 'A'+replica, i), release, life, true)
		select {
		case <-time.After(min(life.lasts, until-now)):
		case <-p.killed:
		}
		p.end(life.isKilled)
	}
	return r.start(fmt.Sprintf("%c-last", 'A'+replica), r.rollouts[len(r.rollouts)-1].release, sagaLife{}, true)
}

// replayMeanwhile moves the checkpoints to the start, whatever the processes are doing. Before the first New it does
// nothing, because such a checkpoint would tell the saga to include the past.
func (r *sagaRun) replayMeanwhile() {
	for _, wait := range r.replays {
		time.Sleep(wait)
		if r.isRecorded.Load() {
			r.notef("a replay is asked for: %v", r.replay())
		}
	}
}

func (r *sagaRun) replay() error {
	store := listener.StreamStore(r.users, "checkpoint-")
	for _, name := range []string{"shop", "shop/to-payment", "shop/to-mail"} {
		if err := store.Save(r.t.Context(), name, eventstore.Start); err != nil {
			return err
		}
	}
	return nil
}

// waitIdle waits until a process has nothing left to do, and returns how many deadlines it has then.
func (r *sagaRun) waitIdle(p *sagaProcess) (open int) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 4*time.Minute)
	defer cancel()

	for p.saga.Load() == nil {
		if waits.For(ctx, 100*time.Millisecond) != nil {
			r.fail("New has not returned in " + p.name)
			return 0
		}
	}
	if err := p.saga.Load().WaitIdle(ctx); err != nil {
		r.fail(fmt.Sprintf("%s does not become idle: %v", p.name, err))
	}
	return p.saga.Load().Status().Open
}

// collect gives the oracle what it may know.
func (r *sagaRun) collect() {
	h := &r.history
	h.began = r.began
	h.isParallel = r.parallel > 1
	h.log = r.readLog()
	h.requests = r.providers.received()

	for _, p := range r.processes {
		p.mu.Lock()
		h.processes = append(h.processes, p.record)
		p.mu.Unlock()
	}
}

func (r *sagaRun) readLog() (log []loggedFact) {
	for e, err := range r.users.ReadAll(r.t.Context(), eventstore.Start, shopCategories) {
		require.NoError(r.t, err)

		fact := loggedFact{
			index:     len(log),
			name:      fmt.Sprintf("%d@%s", e.Event.Number, e.Event.Stream),
			stream:    e.Event.Stream,
			key:       e.StreamKey(),
			eventType: e.Event.Type,
			created:   e.Event.Created,
		}
		require.NoError(r.t, e.Event.Decode(&fact.shopFact))
		log = append(log, fact)
	}
	return log
}

// checkFinalReplay lets a release with the other function for reminders repeat everything, which must have no effect.
// It first changes the states so that each decision that had no events would now have some.
func (r *sagaRun) checkFinalReplay(lastRelease int) {
	ctx := r.t.Context()
	r.store(ctx, "stock-lamp", "stocked", shopFact{})
	r.store(ctx, "stock-desk", "stocked", shopFact{})
	for order := range sagaOrders + quietOrders {
		r.store(ctx, "order-"+strconv.Itoa(order), "moved", shopFact{At: time.Now().Add(24 * time.Hour)})
	}
	before := r.readLog()
	require.NoError(r.t, r.replay())

	p := r.start("replay", addingRelease+earlierRelease-lastRelease, sagaLife{}, false)
	open := r.waitIdle(p)
	p.end(false)

	const orders = sagaOrders + quietOrders + distantOrders
	after := r.readLog()
	requests := r.providers.received()[len(r.history.requests):]
	switch {
	case len(after) > len(before):
		r.fail("the final replay has stored " + r.history.describe(after[len(before)]))
	case len(requests) > 0:
		r.fail(fmt.Sprintf("the final replay has called %s for %s", requests[0].Command, requests[0].Cause))
	case int(p.billed.Load()) < r.history.count("debit"):
		r.fail(fmt.Sprintf("the final replay has repeated only %d of %d bills", p.billed.Load(), r.history.count("debit")))
	case open != 2*orders:
		r.fail(fmt.Sprintf("%d deadlines are open after the final replay, but each of the %d orders has two", open, orders))
	}
}

// report returns the trace and the log.
func (r *sagaRun) report() string {
	var b strings.Builder
	b.WriteString(r.trace.String())
	b.WriteString("\nThe log:\n")
	for _, e := range r.history.log {
		b.WriteString(r.history.describe(e) + "\n")
	}
	return b.String()
}
