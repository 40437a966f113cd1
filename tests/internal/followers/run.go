package followers

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// Kind is a way to follow a stream, such as a subscription or a kind of listener.
type Kind struct {
	Name      string
	Sources   []Source
	Processes int                   // how many run at the same time; 0 means one
	Truncates bool                  // the stream is truncated during the run
	RealTime  bool                  // the kind does not work in virtual time
	Prepare   func(r *Run) Follower // called once for each run, before anything else
	wrappers  wrappers
}

// wrappers change a follower so that it makes mistakes. They are used to test the checker. A nil wrapper changes
// nothing.
type wrappers struct {
	subscription func(receiver) receiver
	handler      func(listener.Handler) listener.Handler
	store        func(listener.Store) listener.Store
	pauses       func(pauser) pauser
	patches      func(*Life, patcher) patcher
	config       func(*listener.Config)
	notices      func(notified func(subscription.Notice)) func(subscription.Notice)
}

// wrap returns the value with the wrapper around it.
func wrap[T any](layer func(T) T, recordingStore T) T {
	if layer == nil {
		return recordingStore
	}
	return layer(recordingStore)
}

// Follower describes how the processes follow the source in one run.
type Follower struct {
	Rules
	// Follow runs until the Context of the life ends. It may return an error if something has failed on purpose.
	Follow func(l *Life) error
	// Checkpoint reads the final checkpoint from the store. It is nil if there is no store.
	Checkpoint func(ctx context.Context) (eventstore.Checkpoint, error)
	// Watch calls Owned whenever a process gets the lease, until ctx ends. It is nil if the leases cannot be read.
	Watch func(ctx context.Context)
	// GivenUp returns the checkpoints after the events whose failures are stored. It is nil if no event is ever
	// skipped.
	GivenUp func(ctx context.Context) ([]eventstore.Checkpoint, error)
	// Look reads the effects and their checkpoint in one transaction. It is nil if there are no effects.
	Look func(ctx context.Context) ([]Effect, eventstore.Checkpoint, error)
}

// Run is a run of a plan, and everything that was recorded.
type Run struct {
	*plan
	T       *testing.T
	rules   Rules
	tape    *tape
	speedup time.Duration // real time is divided by this

	host            *host
	direct          *eventstore.Client // without faults
	follower        Follower
	running         []*process
	goroutines      sync.WaitGroup
	wanted          []string // the data of the events that were written and match the source
	written         int
	writes          *rand.Rand
	versions        map[string]eventstore.ExpectedVersion
	sourceEvents    []eventCopy
	truncatedEvents []eventCopy // the events that were read before they were truncated
	givenUp         []eventstore.Checkpoint

	mu           sync.Mutex // guards the fields below
	snapshots    []snapshot
	problems     []string
	mustComplete map[string]bool // the names whose checkpoints must reach the end
}

// process is a process over all its lives.
type process struct {
	plannedProcess
	line  *faultnet.Network
	lives int
	fired int // faults on its connections

	mu          sync.Mutex // guards the fields below
	now         *Life
	checkpoints map[string]eventstore.Checkpoint // the checkpoints that it keeps itself
}

func (q *process) remember(name string, checkpoint eventstore.Checkpoint) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.checkpoints[name] = checkpoint
}

// Remembered returns the checkpoint after the last event that the process has handled, or false if there is none. It
// is for followers that have no store.
func (l *Life) Remembered(name string) (eventstore.Checkpoint, bool) {
	l.process.mu.Lock()
	defer l.process.mu.Unlock()
	checkpoint, ok := l.process.checkpoints[name]
	return checkpoint, ok
}

// Completes says that the checkpoint with this name must reach the end of the source.
func (l *Life) Completes(name string) {
	l.Run.mu.Lock()
	defer l.Run.mu.Unlock()
	l.mustComplete[name] = true
}

// Owned records that a process has the lease since the given time, according to the store.
func (r *Run) Owned(owner string, since time.Time) {
	leg := &Leg{life: &Life{Run: r, name: "the store"}, name: sharedName}
	leg.record(entry{kind: owns, text: owner, since: since.Sub(r.tape.started)})
}

func (r *Run) problem(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// play carries out the plan of a seed.
func play(t *testing.T, k *Kind, seed uint64) (r *Run) {
	t.Helper()
	p := newPlan(k, seed)
	if k.RealTime {
		r = p.start(t, 4, faultnet.TCP{})
		r.play()
		return r
	}
	synctest.Test(t, func(t *testing.T) {
		r = p.start(t, 1, memnet.New())
		r.play()
	})
	return r
}

func (p *plan) start(t *testing.T, speedup int, n network) *Run {
	t.Helper()
	p.shorten(speedup)
	r := &Run{
		plan: p, T: t, tape: newTape(), speedup: time.Duration(speedup),
		writes: rand.New(rand.NewPCG(p.seed, 77)), versions: make(map[string]eventstore.ExpectedVersion), mustComplete: make(map[string]bool),
	}
	r.startServer(n)
	var err error
	r.direct, err = eventstore.Connect(t.Context(), r.host.url, eventstore.WithDialer(n.Dial), eventstore.WithName("sound"))
	require.NoError(t, err)
	for i := range p.processes {
		q := &process{plannedProcess: p.processes[i], checkpoints: make(map[string]eventstore.Checkpoint)}
		q.line = faultnet.New(r.host, faultnet.Random(q.seed, q.faults))
		r.running = append(r.running, q)
	}
	return r
}

// play carries out the plan.
func (r *Run) play() {
	r.T.Helper()
	defer func() {
		require.NoError(r.T, r.direct.Close())
		require.NoError(r.T, r.host.srv.Close())
	}()
	r.follower = r.kind.Prepare(r)
	r.rules = r.follower.Rules
	r.write(r.before)
	watching, enough := context.WithCancel(r.T.Context())
	var watch sync.WaitGroup
	if r.follower.Watch != nil {
		watch.Go(func() { r.follower.Watch(watching) })
	}
	defer watch.Wait()
	defer enough()
	failing, stop := context.WithTimeout(r.T.Context(), r.duration)
	for _, q := range r.running {
		r.goroutines.Go(func() { r.keepRunning(failing, q) })
	}
	var steps sync.WaitGroup
	for _, writes := range []bool{true, false} {
		steps.Go(func() {
			for _, d := range r.steps {
				if (d.kind == appendEvents) == writes {
					time.Sleep(time.Until(r.tape.started.Add(d.at)))
					r.runStep(d)
				}
			}
		})
	}
	steps.Wait()
	r.goroutines.Wait()
	stop()
	r.finishWithoutFaults()
	r.recordEffects(r.T.Context())
	r.checkFinalCheckpoint(r.T.Context())
	if r.follower.GivenUp != nil {
		var err error
		r.givenUp, err = r.follower.GivenUp(r.T.Context())
		require.NoError(r.T, err)
	}
}

// finishWithoutFaults lets all processes follow to the end without faults.
func (r *Run) finishWithoutFaults() {
	r.tape.add(entry{kind: happened, text: "no more faults"})
	ctx, cancel := context.WithCancel(r.T.Context())
	for _, q := range r.running {
		q.fired = q.line.Fired()
		q.line = faultnet.New(r.host, faultnet.Plan{})
		r.goroutines.Go(func() { <-r.startLife(ctx, q, true) })
	}
	time.Sleep(30 * time.Second / r.speedup / r.speedup)
	for there := len(r.wanted); len(r.wanted) == there; {
		r.write(r.after)
	}
	r.sourceEvents = r.readWithTruncated()
	for _, q := range r.running {
		if !r.rules.Loose {
			r.mustComplete[q.name] = !r.rules.Shared
		}
	}
	r.mustComplete[sharedName] = r.rules.Shared
	for name, mustComplete := range r.mustComplete {
		if mustComplete && !r.tape.waitFor(10*time.Minute/r.speedup/r.speedup, func(all []entry) bool { return r.atEnd(name, all) }) {
			r.problem("%s did not reach the last event: %v", name, r.sourceEvents[len(r.sourceEvents)-1].text)
		}
	}
	// Parallel handlers may finish earlier events after the last one.
	time.Sleep(5 * time.Second / r.speedup / r.speedup)
	cancel()
	r.goroutines.Wait()
}

// atEnd reports whether the last event was handled.
func (r *Run) atEnd(name string, all []entry) bool {
	last := r.sourceEvents[len(r.sourceEvents)-1]
	for _, e := range slices.Backward(all) {
		if e.kind == finished && e.leg.name == name && e.events[len(e.events)-1].text == last.text {
			return true
		}
	}
	return false
}

// keepRunning starts a process again whenever it ends.
func (r *Run) keepRunning(ctx context.Context, q *process) {
	for ctx.Err() == nil {
		<-r.startLife(ctx, q, false)
		r.recordEffects(context.WithoutCancel(ctx))
		time.Sleep(time.Duration(q.lives*37%500) * time.Millisecond / r.speedup)
	}
}

// startLife starts a life of a process. The channel is closed when the life ends. After a kill it is closed at once,
// although some goroutines end later.
func (r *Run) startLife(ctx context.Context, q *process, noFaults bool) <-chan struct{} {
	q.lives++
	l := &Life{
		Run: r, process: q, name: fmt.Sprintf("%s.%d", q.name, q.lives), line: q.line, noFaults: noFaults,
		rnd: rand.New(rand.NewPCG(q.seed, uint64(q.lives))),
	}
	l.Context, l.end = context.WithCancel(ctx)
	l.exited = make(chan struct{})
	var once sync.Once
	l.exit = func() { once.Do(func() { close(l.exited) }) }
	q.mu.Lock()
	q.now = l
	q.mu.Unlock()
	r.goroutines.Go(func() {
		defer l.exit()
		defer l.end()
		err := l.follow()
		if l.isDead() {
			return
		}
		l.tape.add(entry{kind: happened, text: fmt.Sprintf("%s has ended: %v", l.name, err)})
		if err != nil && (noFaults || !r.isInjected(err)) {
			r.problem("%s: %v", l.name, err)
		}
	})
	return l.exited
}

// isInjected reports whether an error was caused by a fault of the plan.
func (r *Run) isInjected(err error) bool {
	return errors.Is(err, errInjected) ||
		r.rules.Remote && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, eventstore.ErrConnectionLost))
}

func (l *Life) follow() error {
	for {
		c, err := eventstore.Connect(l.Context, l.host.url, eventstore.WithDialer(l.dial), eventstore.WithName(l.name))
		if l.Context.Err() != nil {
			if err == nil {
				_ = c.Close()
			}
			return nil
		}
		if err == nil {
			l.Client = c
			defer func() { _ = c.Close() }()
			return l.follower.Follow(l)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// withCurrent calls do with the current life of the process, if there is one.
func (q *process) withCurrent(do func(*Life)) {
	q.mu.Lock()
	l := q.now
	q.mu.Unlock()
	if l != nil {
		do(l)
	}
}

// runStep carries out a step of the plan.
func (r *Run) runStep(d planStep) {
	q := r.running[d.process]
	if d.kind != killProcess {
		text := string(d.kind)
		switch d.kind {
		case stopProcess, pauseProcess:
			text += " " + q.name
		default:
		}
		r.tape.add(entry{kind: happened, text: text})
	}
	switch d.kind {
	case appendEvents:
		r.write(d.count)
	case cutLines:
		for _, q := range r.running {
			q.withCurrent((*Life).cut)
		}
	case blockLines:
		for _, q := range r.running {
			q.withCurrent(func(l *Life) { l.linePause.pause(d.pause) })
		}
	case restart:
		r.restart(d.pause)
	case stopProcess:
		q.withCurrent(func(l *Life) { l.end() })
	case killProcess:
		q.withCurrent(func(l *Life) { l.die("by the plan") })
	case pauseProcess:
		q.withCurrent(func(l *Life) { l.pause(d.pause) })
	case truncateStream:
		r.truncate(d.count)
	}
}

// write appends n events to random streams.
func (r *Run) write(n int) {
	for n > 0 {
		stream := r.source.streams[r.writes.IntN(len(r.source.streams))]
		var events []eventstore.EventData
		wanted := 0
		for range min(n, 1+r.writes.IntN(5)) {
			e := eventstore.EventData{Type: []string{typeKept, typeDropped}[r.writes.IntN(2)], Data: fmt.Appendf(nil, "e%d", r.written)}
			r.written++
			if r.source.wants(stream, e.Type) {
				r.wanted = append(r.wanted, string(e.Data))
				wanted++
			}
			events = append(events, e)
		}
		n -= len(events)
		expected, ok := r.versions[stream]
		if !ok {
			expected = eventstore.NoStream
		}
		result, err := r.direct.Append(r.T.Context(), stream, expected, events)
		if err != nil {
			r.problem("append: %v", err)
			return
		}
		r.versions[stream] = result.Last
		r.tape.mu.Lock()
		r.tape.acked += wanted
		r.tape.mu.Unlock()
	}
}

// read returns the events that the source has now.
func (r *Run) read() (all []eventCopy) {
	if r.source.projections {
		require.NoError(r.T, r.host.srv.WaitForProjections(r.T.Context()))
	}
	log := r.direct.ReadStream(r.T.Context(), r.source.Stream, eventstore.Start)
	if r.source.Stream == eventstore.AllStreams {
		log = r.direct.ReadAll(r.T.Context(), eventstore.Start)
	}
	for e, err := range log {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			return nil // the stream does not exist yet
		}
		require.NoError(r.T, err)
		if e.Event != nil && r.source.wants(e.Event.Stream, e.Event.Type) {
			all = append(all, copyEvent(e))
		}
	}
	return all
}
