package chaos_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/messages"
)

const (
	maxOperations = 40 // for each stream; the time of the checker grows fast with them
	plannedFrames = 400
)

// plan is everything that depends on the seed.
type plan struct {
	streams  []string
	clients  [][]eventstore.Option
	config   []string // describes the options of each client
	scripts  [][]task // the operations of each worker
	requests map[int]plannedFault
	replies  map[int]plannedFault
	cuts     []time.Duration // the times at which all connections are cut
}

// task is one operation of a worker. If exact is set, the worker expects the last event number that it knows, plus
// skew.
type task struct {
	operation
	exact   bool
	skew    int64
	pause   time.Duration // before the operation
	timeout time.Duration
}

// plannedFault is the fault for the n-th request or reply that the proxy receives.
type plannedFault struct {
	name  string
	fault eventstoretest.Fault
}

func newPlan(seed uint64) *plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := &plan{requests: make(map[int]plannedFault), replies: make(map[int]plannedFault)}
	for i := range 1 + r.IntN(3) {
		p.streams = append(p.streams, fmt.Sprintf("s%d", i))
	}
	for range 2 + r.IntN(3) {
		p.addClient(r)
	}
	workers := max(len(p.clients), 2+r.IntN(3))
	used := make(map[string]int)
	room := len(p.streams) * (maxOperations - 1) // the last operation reads the final state
	for n := range min(workers*(10+r.IntN(30)), room) {
		if n < workers {
			p.scripts = append(p.scripts, nil)
		}
		stream := p.streams[r.IntN(len(p.streams))]
		for used[stream] == maxOperations-1 {
			stream = p.streams[r.IntN(len(p.streams))]
		}
		used[stream]++
		worker := n % workers
		name := fmt.Sprintf("%c%d", 'a'+worker, len(p.scripts[worker]))
		p.scripts[worker] = append(p.scripts[worker], newTask(r, stream, name))
	}
	for n := 1; n <= plannedFrames; n++ {
		if f, ok := requestFault(r); ok {
			p.requests[n] = f
		}
		if f, ok := replyFault(r); ok {
			p.replies[n] = f
		}
	}
	for range r.IntN(3) {
		p.cuts = append(p.cuts, upTo(r, 10*time.Second))
	}
	slices.Sort(p.cuts)
	return p
}

func (p *plan) addClient(r *rand.Rand) {
	timeout := []time.Duration{time.Second, 3 * time.Second, 7 * time.Second}[r.IntN(3)]
	options := []eventstore.Option{eventstore.WithTimeout(timeout)}
	config := fmt.Sprintf("timeout of an attempt %v", timeout)
	switch r.IntN(4) {
	case 0: // late replies arrive on a connection that is still open
		options = append(options, eventstore.WithHeartbeat(time.Minute, time.Minute))
		config += ", no heartbeats"
	case 1: // late requests arrive after the client has opened another connection
		options = append(options, eventstore.WithHeartbeat(time.Second/2, time.Second/2))
		config += ", short heartbeats"
	}
	if r.IntN(3) == 0 {
		options = append(options, eventstore.WithMaxAttempts(2))
		config += ", 2 attempts"
	}
	p.clients, p.config = append(p.clients, options), append(p.config, config)
}

func newTask(r *rand.Rand, stream, name string) task {
	t := task{
		operation: operation{stream: stream, do: doReadStream, count: 1 + r.IntN(8), from: r.IntN(20)},
		pause:     upTo(r, 200*time.Millisecond),
		timeout:   []time.Duration{2 * time.Second, 10 * time.Second, 2 * time.Minute, 2 * time.Minute}[r.IntN(4)],
	}
	kind := r.IntN(20)
	switch {
	case kind < 3:
		return t
	case kind < 4:
		t.do = doReadAll
		return t
	case kind < 5:
		t.do = doReadPage
		return t
	case kind < 7:
		t.do = doReadBackward
		return t
	case kind < 13:
		t.exact = true
		if r.IntN(8) == 0 {
			t.skew = int64(r.IntN(3)) - 1
		}
	case kind < 17:
		t.expected = eventstore.Any
	case kind < 18:
		t.expected = eventstore.NoStream
	default:
		t.expected = eventstore.StreamExists
	}
	t.do = doAppend
	t.async = r.IntN(3) == 0
	if t.skew == 0 && r.IntN(12) == 0 { // without events, an append only checks the expected version
		return t
	}
	for i := range 1 + r.IntN(3) {
		t.labels = append(t.labels, fmt.Sprintf("%s.%d", name, i))
	}
	return t
}

func upTo(r *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(d))).Round(time.Millisecond)
}

func requestFault(r *rand.Rand) (plannedFault, bool) {
	switch n := r.IntN(100); {
	case n < 3:
		return plannedFault{"connection cut before it", eventstoretest.Cut}, true
	case n < 6:
		return plannedFault{"connection cut after it", eventstoretest.CutAfter}, true
	case n < 9:
		return plannedFault{"lost", eventstoretest.Drop}, true
	case n < 11:
		return plannedFault{"reply is TooBusy", eventstoretest.TooBusy()}, true
	default:
		return delayFault(r, n-11, 4*time.Second) // with a longer delay the server would close the silent connection
	}
}

func replyFault(r *rand.Rand) (plannedFault, bool) {
	switch n := r.IntN(100); {
	case n < 3:
		return plannedFault{"connection cut before it", eventstoretest.Cut}, true
	case n < 5:
		return plannedFault{"connection cut after it", eventstoretest.CutAfter}, true
	case n < 8:
		return plannedFault{"lost", eventstoretest.Drop}, true
	case n < 12:
		return plannedFault{"sent twice", eventstoretest.Duplicate}, true
	case n < 14:
		return plannedFault{commitTimeout, eventstoretest.Pass}, true
	default:
		return delayFault(r, n-14, 10*time.Second)
	}
}

const commitTimeout = "replaced with CommitTimeout if it is for an append"

// delayFault returns a long delay, which may exceed the timeout of an attempt, or a short one, as on any network.
func delayFault(r *rand.Rand, n int, longest time.Duration) (plannedFault, bool) {
	d := time.Duration(0)
	switch {
	case n < 4:
		d = upTo(r, longest)
	case n < 50:
		d = upTo(r, 40*time.Millisecond)
	}
	return plannedFault{fmt.Sprintf("delayed by %v", d), eventstoretest.Delay(d)}, d > 0
}

func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "streams: %v\n", p.streams)
	for i, c := range p.config {
		fmt.Fprintf(&b, "client %d: %s\n", i, c)
	}
	for i, script := range p.scripts {
		fmt.Fprintf(&b, "worker %d of client %d: %d operations\n", i, i%len(p.clients), len(script))
	}
	fmt.Fprintf(&b, "times at which all connections are cut: %v\n", p.cuts)
	for _, side := range []struct {
		name   string
		faults map[int]plannedFault
	}{{"request", p.requests}, {"reply", p.replies}} {
		for _, n := range slices.Sorted(maps.Keys(side.faults)) {
			fmt.Fprintf(&b, "%s %d: %s\n", side.name, n, side.faults[n].name)
		}
	}
	return b.String()
}

// injector counts the requests and replies of all connections, and gives them the faults of the plan.
type injector struct {
	plan              *plan
	mu                sync.Mutex // guards the fields below
	requests, replies int
	faults            int // faults that have happened
}

func (i *injector) intercept(f *eventstoretest.Frame) eventstoretest.Fault {
	switch f.Command {
	case messages.WriteEvents, messages.ReadStreamEventsForward, messages.ReadStreamEventsBackward,
		messages.ReadAllEventsForward, messages.ReadAllEventsForwardCompleted,
		messages.WriteEventsCompleted, messages.ReadStreamEventsForwardCompleted, messages.ReadStreamEventsBackwardCompleted:
	default:
		return eventstoretest.Pass
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	var fault plannedFault
	if f.FromServer {
		i.replies++
		fault = i.plan.replies[i.replies]
	} else {
		i.requests++
		fault = i.plan.requests[i.requests]
	}
	if fault.name != "" {
		i.faults++
	}
	if fault.name == commitTimeout && f.Command == messages.WriteEventsCompleted {
		return replaceWith(&messages.AppendCompleted{Result: messages.CommitTimeout})
	}
	return fault.fault
}

// replaceWith returns a fault that replaces the frame with m.
func replaceWith(m messages.Request) eventstoretest.Fault {
	body, err := m.AppendTo(nil)
	if err != nil {
		panic(err) // cannot happen with the messages of the tests
	}
	return eventstoretest.Replace(m.Command(), body)
}

// connector creates the client under test.
type connector func(t *testing.T, srv *eventstoretest.Server, opts ...eventstore.Option) client

func connectClient(t *testing.T, srv *eventstoretest.Server, opts ...eventstore.Option) client {
	t.Helper()
	return srv.Client(t, opts...)
}

// run carries out the plan in virtual time. It returns the history of the clients and the trace of the server.
func (p *plan) run(t *testing.T, connect connector) (*history, string) {
	t.Helper()
	h := new(history)
	var recorder *traceRecorder
	synctest.Test(t, func(t *testing.T) {
		recorder = &traceRecorder{TB: t}
		srv := eventstoretest.Run(recorder, eventstoretest.InMemory())
		var clients []client
		for _, opts := range p.clients {
			clients = append(clients, connect(t, srv, opts...))
		}
		start := time.Now()
		faults := injector{plan: p}
		remove := srv.Intercept(faults.intercept)
		var workers sync.WaitGroup
		for i, script := range p.scripts {
			workers.Go(func() { work(t.Context(), h, i, clients[i%len(clients)], script) })
		}
		workers.Go(func() {
			for _, at := range p.cuts {
				time.Sleep(time.Until(start.Add(at)))
				srv.Cut()
			}
		})
		workers.Wait()
		remove()
		// This client has no faults. Its read is the last operation of the history, and must agree with all results
		// before it.
		direct, err := eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
		require.NoError(t, err)
		defer func() { require.NoError(t, direct.Close()) }()
		for _, stream := range p.streams {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			h.run(ctx, len(p.scripts), direct, operation{stream: stream, do: doReadStream}, -1)
			cancel()
		}
		faults.mu.Lock()
		defer faults.mu.Unlock()
		h.faults = faults.faults + len(p.cuts)
	})
	return h, recorder.trace
}

func work(ctx context.Context, h *history, worker int, c client, script []task) {
	known := make(map[string]int64)
	for _, t := range script {
		time.Sleep(t.pause)
		last, ok := known[t.stream]
		if !ok {
			last = -1
		}
		o := t.operation
		if t.exact {
			o.expected = eventstore.ExpectedVersion(max(last+t.skew, -1))
		}
		ctx, cancel := context.WithTimeout(ctx, t.timeout)
		known[t.stream] = h.run(ctx, worker, c, o, last)
		cancel()
	}
}

// Several clients append to a few streams and read them. Requests and replies are lost, delayed or sent twice, and
// connections are cut. There must be one order of all operations that explains every result.
func TestOperationsAreLinearizable(t *testing.T) {
	var total, open, refused, reads, faults int
	for seed := range faultnet.Seeds(t, 20) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			p := newPlan(seed)
			h, trace := p.run(t, connectClient)
			faults += h.faults
			for _, op := range h.ops {
				total++
				switch out := op.Output.(outcome); {
				case out.unknown:
					open++
				case out.refused:
					refused++
				case out.missing || out.read != nil:
					reads++
				}
			}
			if wrong := h.check(); wrong != "" {
				failRun(t, seed, wrong, p, trace)
			}
		})
	}
	t.Logf("%d faults and delays, %d operations: %d reads, %d appends refused, %d with an unknown result, %d stored", faults, total, reads, refused, open, total-reads-refused-open)
}

// repeat returns the command that repeats this test with its seed.
func repeat(t *testing.T, seed uint64) string {
	t.Helper()
	return faultnet.Repeat(t, faultnet.Random(seed, faultnet.Options{}))
}

// failRun ends the test of a seed. Its message starts with the mistake and the command that repeats the run.
func failRun(t *testing.T, seed uint64, wrong string, plan fmt.Stringer, trace string) {
	t.Helper()
	t.Fatalf("%s\n\nRepeat this run: %s\n\nPlan of seed %d:\n%v\nWhat happened:\n%s", wrong, repeat(t, seed), seed, plan, trace)
}
