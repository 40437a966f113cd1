package listener_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// fanStep is a step of a plan: what happens, to which consumer, and a number.
type fanStep struct {
	kind   string
	who, n int
	opts   listener.AttachOptions
}

func (s fanStep) String() string {
	switch s.kind {
	case "attach", "attach eager":
		return fmt.Sprintf("%s, %v with %d", s.kind, s.opts.OnOverflow, s.opts.Buffer)
	case "take":
		return fmt.Sprintf("take %d of %d", s.n, s.who)
	case "close":
		return fmt.Sprintf("close %d", s.who)
	case "write":
		return fmt.Sprintf("write %d", s.n)
	}
	return s.kind
}

var anyFanStep = rapid.Custom(func(t *rapid.T) fanStep {
	return fanStep{
		kind: rapid.SampledFrom([]string{
			"write", "write", "write", "attach", "attach", "attach eager", "take", "take", "take", "take", "close", "cut", "cut, write", "stop or run",
		}).Draw(t, "kind"),
		who: rapid.IntRange(0, 7).Draw(t, "who"),
		n:   rapid.IntRange(1, 12).Draw(t, "n"),
		opts: listener.AttachOptions{
			OnOverflow: rapid.SampledFrom([]listener.Overflow{listener.OverflowWait, listener.OverflowDropOldest, listener.OverflowDetach}).Draw(t, "policy"),
			Buffer:     rapid.SampledFrom([]int{1, 2, 3, 5, 8, 20}).Draw(t, "buffer"),
		},
	}
})

var manyFanSteps = rapid.SliceOfN(rapid.SliceOfN(anyFanStep, 1, -1), 1, -1)

// modelConsumer predicts the state of a consumer. Only the steps of the plan call Recv.
type modelConsumer struct {
	opts      listener.AttachOptions
	last      int64 // number of the last event that Recv has returned
	isStarted bool
	buffer    []int64
	lost      int64
	end       error
	stats     listener.ConsumerStats
}

func (c *modelConsumer) hasCapacity() bool { return len(c.buffer) < c.opts.Buffer }

// modelFanout predicts the state of a fan-out when nothing happens any more.
type modelFanout struct {
	running   bool
	next      int64 // the first event that was not delivered
	written   int64
	events    int64
	consumers []*modelConsumer // attached consumers
	waiting   []*modelConsumer // consumers without capacity for the current event
}

func (f *modelFanout) attach(opts listener.AttachOptions) *modelConsumer {
	c := &modelConsumer{opts: opts, isStarted: f.running, last: f.next - 1}
	f.consumers = append(f.consumers, c)
	return c
}

func (f *modelFanout) detach(c *modelConsumer, cause error) {
	is := func(other *modelConsumer) bool { return other == c }
	f.consumers, f.waiting = slices.DeleteFunc(f.consumers, is), slices.DeleteFunc(f.waiting, is)
	if c.end == nil {
		c.end = cause
	}
}

func (f *modelFanout) run() {
	f.running, f.next = true, f.written
	for _, c := range f.consumers {
		c.isStarted, c.last = true, f.next-1
	}
}

func (f *modelFanout) stop() {
	f.running = false
	for len(f.consumers) > 0 {
		f.detach(f.consumers[0], listener.ErrStopped)
	}
}

// settle delivers all events that can be delivered.
func (f *modelFanout) settle() {
	for {
		f.waiting = slices.DeleteFunc(f.waiting, func(c *modelConsumer) bool {
			if !c.hasCapacity() {
				return false
			}
			c.buffer = append(c.buffer, f.next-1)
			return true
		})
		if !f.running || len(f.waiting) > 0 || f.next == f.written {
			return
		}
		n := f.next
		f.next++
		f.events++
		for _, c := range slices.Clone(f.consumers) {
			switch {
			case c.hasCapacity():
				c.buffer = append(c.buffer, n)
			case c.opts.OnOverflow == listener.OverflowDropOldest:
				c.buffer = append(c.buffer[1:], n)
				c.lost++
				c.stats.Dropped++
			case c.opts.OnOverflow == listener.OverflowDetach:
				f.detach(c, listener.ErrSlow)
			default:
				f.waiting = append(f.waiting, c)
			}
		}
	}
}

// take predicts the result of Recv: the number of an event, or an error. It returns -1 and nil if Recv must wait.
func (f *modelFanout) take(c *modelConsumer) (number int64, err error) {
	switch {
	case c.lost > 0:
		err = &listener.GapError{Dropped: c.lost, From: after(c.last), Until: after(c.last + c.lost)}
		c.last += c.lost
		c.lost = 0
		return -1, err
	case len(c.buffer) > 0:
		number, c.buffer = c.buffer[0], c.buffer[1:]
		c.last = number
		c.stats.Delivered++
		f.settle()
		return number, nil
	}
	return -1, c.end
}

// after returns the checkpoint after an event.
func after(number int64) eventstore.Checkpoint {
	if number < 0 {
		return eventstore.Start
	}
	return eventstore.After(number)
}

// fanRun runs a plan with a fan-out and its model. Eager consumers are not in the model. They receive events on their
// own goroutines, at the same time as everything else.
type fanRun struct {
	ctx    context.Context //nolint:containedctx // of the one bubble that it lives in
	srv    *eventstoretest.Server
	client *eventstore.Client
	fan    *listener.Fanout
	recv   recvFunc
	stop   func() error // nil when the fan-out is not running
	model  modelFanout
	pairs  []fanPair
	eager  []*eagerConsumer
}

// recvFunc is (*listener.Consumer).Recv, or a version with a defect.
type recvFunc func(*listener.Consumer, context.Context) (eventstore.ResolvedEvent, error)

type fanPair struct {
	real  *listener.Consumer
	model *modelConsumer
}

// followFanout runs the steps in a bubble, and returns the first difference between the fan-out and its model.
func followFanout(t *testing.T, recv recvFunc, steps []fanStep) (wrong error) {
	t.Helper()
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		r := &fanRun{ctx: t.Context(), srv: srv, client: c, fan: f, recv: recv}
		r.startOrStop(t)
		for i, s := range steps {
			if wrong = r.play(t, s); wrong == nil {
				wrong = r.compare(t)
			}
			if wrong != nil {
				wrong = fmt.Errorf("step %d, %v: %w", i, s, wrong)
				break
			}
		}
		if r.stop == nil {
			r.startOrStop(t)
		}
		if wrong == nil {
			wrong = r.drain(t)
		}
		if err := r.stop(); err != nil {
			wrong = errors.Join(wrong, err)
		}
		for _, e := range r.eager {
			wrong = errors.Join(wrong, <-e.done)
		}
	})
	return wrong
}

func (r *fanRun) startOrStop(t *testing.T) {
	t.Helper()
	if r.stop != nil {
		require.NoError(t, r.stop())
		r.stop = nil
		r.model.stop()
		return
	}
	r.stop = runFanout(t, r.fan)
	r.model.run()
}

func (r *fanRun) play(t *testing.T, s fanStep) error {
	t.Helper()
	switch s.kind {
	case "write", "cut, write":
		if s.kind != "write" {
			r.srv.Cut()
		}
		write(t, r.client, int(r.model.written), s.n)
		r.model.written += int64(s.n)
	case "cut":
		r.srv.Cut()
	case "stop or run":
		r.startOrStop(t)
	case "attach":
		if len(r.model.consumers) < 8 {
			r.pairs = append(r.pairs, fanPair{r.fan.Attach(s.opts), r.model.attach(s.opts)})
		}
	case "attach eager":
		e := &eagerConsumer{Consumer: r.fan.Attach(s.opts), opts: s.opts, done: make(chan error, 1)}
		r.eager = append(r.eager, e)
		go func() { e.done <- e.follow(r.ctx) }()
	case "take", "close":
		if len(r.pairs) == 0 {
			return nil
		}
		p := r.pairs[s.who%len(r.pairs)]
		if s.kind == "close" {
			p.model.buffer, p.model.lost = nil, 0
			r.model.detach(p.model, listener.ErrDetached)
			return p.real.Close()
		}
		for range s.n {
			if err := r.take(p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *fanRun) take(p fanPair) error {
	number, want := r.model.take(p.model)
	wait := time.Minute
	if number < 0 && want == nil {
		wait, want = time.Second, context.DeadlineExceeded
	}
	ctx, cancel := context.WithTimeout(r.ctx, wait)
	defer cancel()
	e, err := r.recv(p.real, ctx)
	var gap, wantGap *listener.GapError
	switch {
	case err == nil && want == nil:
		if e.Event.Number != number || string(e.Event.Data) != strconv.FormatInt(number, 10) {
			return fmt.Errorf("got event %d with %q, want %d", e.Event.Number, e.Event.Data, number)
		}
	case errors.As(err, &gap) && errors.As(want, &wantGap):
		if *gap != *wantGap {
			return fmt.Errorf("got the gap %+v, want %+v", *gap, *wantGap)
		}
	case want == nil || !errors.Is(err, want):
		return fmt.Errorf("got event %v and error %w, want event %d and error %w", e.Event, err, number, want)
	}
	return nil
}

// waitUntilIdle waits until nothing happens any more. A lost connection is replaced during that time.
func waitUntilIdle() {
	time.Sleep(20 * time.Second)
	synctest.Wait()
}

// compare waits until nothing happens any more, and compares the fan-out with its model.
func (r *fanRun) compare(t *testing.T) error {
	t.Helper()
	waitUntilIdle()
	r.model.settle()
	for i, p := range r.pairs {
		want := p.model.stats
		want.Buffered = len(p.model.buffer)
		for _, n := range p.model.buffer {
			want.Bytes += len(strconv.FormatInt(n, 10))
		}
		if got := p.real.Stats(); got != want {
			return fmt.Errorf("consumer %d has stats %+v, want %+v", i, got, want)
		}
		checkpoint := eventstore.End
		if p.model.isStarted {
			checkpoint = after(p.model.last)
		}
		if got := p.real.Checkpoint(); got != checkpoint {
			return fmt.Errorf("consumer %d has checkpoint %v, want %v", i, got, checkpoint)
		}
	}
	got := r.fan.Stats()
	for _, e := range r.eager { // with OverflowDetach it can have ended
		if attached, _ := e.attached(); attached {
			got.Consumers--
		}
	}
	if got.Following != r.model.running || got.Consumers != len(r.model.consumers) || got.Waiting != len(r.model.waiting) || got.Events != r.model.events {
		return fmt.Errorf("the fan-out has stats %+v, want %d consumers, %d waiting, %d events, following %v",
			got, len(r.model.consumers), len(r.model.waiting), r.model.events, r.model.running)
	}
	return nil
}

// drain receives events until there are none left. Every attached consumer must then have received all events.
func (r *fanRun) drain(t *testing.T) error {
	t.Helper()
	for {
		left := false
		for _, p := range r.pairs {
			for p.model.lost > 0 || len(p.model.buffer) > 0 {
				left = true
				if err := r.take(p); err != nil {
					return err
				}
			}
			waitUntilIdle() // the fan-out can now deliver more
		}
		if !left {
			break
		}
	}
	if err := r.compare(t); err != nil {
		return err
	}
	if r.model.next != r.model.written {
		return fmt.Errorf("%d events were written, but %d were delivered", r.model.written, r.model.next)
	}
	for i, e := range r.eager {
		if attached, at := e.attached(); attached && at != after(r.model.written-1) {
			return fmt.Errorf("eager consumer %d has checkpoint %v, want all %d events", i, at, r.model.written)
		}
	}
	return nil
}

// eagerConsumer receives events on its own goroutine, and reports a missing or repeated event.
type eagerConsumer struct {
	*listener.Consumer
	opts  listener.AttachOptions
	done  chan error // the result of its goroutine
	ended bool       // read only when nothing happens any more
}

func (e *eagerConsumer) attached() (bool, eventstore.Checkpoint) { return !e.ended, e.Checkpoint() }

func (e *eagerConsumer) follow(ctx context.Context) error {
	defer func() { e.ended = true }()
	if err := e.Ready(ctx); err != nil {
		return unlessStopped(err)
	}
	last, ok := e.Checkpoint().Number()
	if !ok || !e.Checkpoint().Exclusive() {
		last = -1
	}
	for {
		got, err := e.Recv(ctx)
		var gap *listener.GapError
		switch {
		case errors.As(err, &gap):
			if e.opts.OnOverflow != listener.OverflowDropOldest || gap.From != after(last) || gap.Until != after(last+gap.Dropped) {
				return fmt.Errorf("after event %d, with %v: unexpected gap %+v", last, e.opts.OnOverflow, *gap)
			}
			last += gap.Dropped
		case errors.Is(err, listener.ErrSlow) && e.opts.OnOverflow == listener.OverflowDetach && e.Stats().Delivered >= int64(e.opts.Buffer):
			return nil
		case err != nil:
			return unlessStopped(err)
		case got.Event.Number != last+1:
			return fmt.Errorf("event %d is followed by event %d", last, got.Event.Number)
		default:
			last++
		}
	}
}

func unlessStopped(err error) error {
	if errors.Is(err, listener.ErrStopped) {
		return nil
	}
	return err
}

// A fan-out reports every event that it drops. Random plans attach and close consumers with every overflow policy, write
// events, cut connections, and stop and start the fan-out. Each consumer must receive what its model predicts. The environment
// variable SEEDS is the number of seeds, with 5 runs each. SEED runs only one.
func TestAFanoutFollowsItsModel(t *testing.T) {
	set := func(name, value string) {
		f := flag.Lookup(name)
		before := f.Value.String()
		require.NoError(t, f.Value.Set(value))
		t.Cleanup(func() { require.NoError(t, f.Value.Set(before)) })
	}
	runs, played := 0, map[string]int{}
	property := func(r *rapid.T) {
		steps := slices.Concat(manyFanSteps.Draw(r, "steps")...) // outside of the bubble, because rapid does not accept its *testing.T
		runs++
		for _, s := range steps {
			played[s.kind]++
		}
		if err := followFanout(t, (*listener.Consumer).Recv, steps); err != nil {
			r.Fatalf("%v\n%v", err, steps)
		}
	}
	set("rapid.nofailfile", "true")
	if flag.Lookup("rapid.seed").Value.String() != "0" {
		rapid.Check(t, property) // to repeat a failure as rapid has printed it
		return
	}
	set("rapid.checks", "5")
	for seed := range faultnet.Seeds(t, testenv.ByLane(3, 10)) {
		set("rapid.seed", strconv.FormatUint(seed<<20|1, 10)) // rapid uses the seeds after this one, and 0 means a random seed
		rapid.Check(t, property)
	}
	t.Logf("%d runs, steps: %v", runs, played)
}

// The comparison with the model finds a fan-out that loses, repeats or hides events.
func TestModelFindsABrokenFanout(t *testing.T) {
	for name, recv := range map[string]func() recvFunc{
		"hides gaps": func() recvFunc {
			return func(c *listener.Consumer, ctx context.Context) (eventstore.ResolvedEvent, error) {
				e, err := c.Recv(ctx)
				if gap := (*listener.GapError)(nil); errors.As(err, &gap) {
					return c.Recv(ctx)
				}
				return e, err
			}
		},
		"reports a gap that is too small": func() recvFunc {
			return func(c *listener.Consumer, ctx context.Context) (eventstore.ResolvedEvent, error) {
				e, err := c.Recv(ctx)
				if gap := (*listener.GapError)(nil); errors.As(err, &gap) && gap.Dropped > 1 {
					gap.Dropped--
				}
				return e, err
			}
		},
		"loses an event": func() recvFunc {
			return func(c *listener.Consumer, ctx context.Context) (eventstore.ResolvedEvent, error) {
				e, err := c.Recv(ctx)
				if err == nil && e.Event.Number == 7 {
					return c.Recv(ctx)
				}
				return e, err
			}
		},
		"repeats an event": func() recvFunc {
			var last eventstore.ResolvedEvent
			return func(c *listener.Consumer, ctx context.Context) (eventstore.ResolvedEvent, error) {
				if e := last; e.Event != nil && e.Event.Number == 7 {
					last.Event = nil
					return e, nil
				}
				e, err := c.Recv(ctx)
				last = e
				return e, err
			}
		},
		"ends too early": func() recvFunc {
			return func(c *listener.Consumer, ctx context.Context) (eventstore.ResolvedEvent, error) {
				e, err := c.Recv(ctx)
				if err == nil && e.Event.Number == 7 {
					return e, listener.ErrSlow
				}
				return e, err
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			plans := testenv.ByLane(8, 20)
			caught := 0
			for seed := range plans {
				if followFanout(t, recv(), slices.Concat(manyFanSteps.Example(seed)...)) != nil {
					caught++
				}
			}
			t.Logf("found by %d of %d plans", caught, plans)
			require.Positive(t, caught)
		})
	}
}
