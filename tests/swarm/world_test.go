package swarm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/server"
)

// source is what the listener follows.
type source struct {
	stream         string
	where          es.Filter
	streams, types string // the prefixes of the events that it has, for the oracle
}

// world is one run: the servers, the database, the pods, and the oracle.
type world struct {
	plan
	source source
	trace  *trace
	oracle *oracle
	db     *database
	faults map[place][]option

	server          server.Config
	single          *eventstoretest.Server // one of these two is nil
	nodes           *eventstoretest.ClusterServer
	network         faultnet.Dialer
	tcpURL, grpcURL string

	writer  *es.Client
	writing turn
	lengths map[string]int64 // of the streams; guarded by writing

	pods    []atomic.Pointer[process]
	isSplit atomic.Bool // new processes have partitions

	storm         context.Context //nolint:containedctx // it ends when the faults do
	calm          context.CancelFunc
	operating     turn
	breakingNodes turn
	nudges        chan struct{} // from handlers to rest

	mu   sync.Mutex
	luck map[string]*rand.Rand // by option
}

func newWorld(t *testing.T, p plan) *world {
	t.Helper()
	w := &world{
		plan: p, trace: new(trace), faults: map[place][]option{}, lengths: map[string]int64{}, luck: map[string]*rand.Rand{},
		writing: newTurn(), operating: newTurn(), breakingNodes: newTurn(), nudges: make(chan struct{}),
		source: source{stream: es.AllStreams, where: es.Category("order"), streams: "order-"},
		server: server.Config{Dialect: server.Dialect261(), NoAuth: true, Projections: followsLinks(p)},
	}
	w.storm, w.calm = context.WithCancel(t.Context())
	for _, name := range p.options {
		o := optionNamed[name]
		w.luck[name] = p.random("luck", name)
		if o.fault != nil {
			w.faults[o.place] = append(w.faults[o.place], o)
		}
		if o.world != nil {
			o.world(w)
		}
	}
	w.oracle = &oracle{plan: p, source: w.source, trace: w.trace, lastOfKey: map[string]*event{}, allowsTruncated: p.has("AllowTruncated")}
	w.db = newDatabase(w.oracle)
	w.startServers(t)
	return w
}

func (w *world) startServers(t *testing.T) {
	t.Helper()
	w.server.Dialect.TLS = false
	opts := []eventstoretest.Option{eventstoretest.InMemory(), eventstoretest.WithServer(w.server)}
	if w.has("cluster") {
		w.nodes = eventstoretest.Cluster(t, 3, opts...)
		w.network, w.tcpURL, w.grpcURL = w.nodes, w.nodes.URL(), w.nodes.GRPCURL()
	} else {
		w.single = eventstoretest.Run(t, opts...)
		w.network, w.tcpURL = w.single, w.single.DirectURL()
		w.grpcURL = strings.Replace(w.single.HTTPURL(), "http", "kurrentdb", 1) + "?tls=false"
	}
	w.writer = must(es.Connect(t.Context(), w.tcpURL, es.WithDialer(w.network.Dial), es.WithLogger(slog.New(slog.DiscardHandler))))
	t.Cleanup(func() { require.NoError(t, w.writer.Close()) })
}

// run takes the steps, ends all faults, and checks that the listener recovers and stops.
func (w *world) run() {
	if w.has("backlog") {
		w.write(w.random("backlog"), oneOf(w.random("size"), 30, 30, 150, 700), 0)
	}
	running, stopPods := context.WithCancel(context.Background())
	var pods, acting sync.WaitGroup
	w.pods = make([]atomic.Pointer[process], 1)
	if w.has("replicas") {
		w.pods = make([]atomic.Pointer[process], 2+w.seed%2)
	}
	for i := range w.pods {
		w.pods[i].Store(w.newProcess(fmt.Sprint("pod", i), 0))
		pods.Go(func() { w.supervise(running, i, &pods) })
	}
	for _, s := range w.steps {
		if w.trace.isSound() {
			w.take(s, &acting)
		}
	}
	time.Sleep(5 * time.Second)
	w.calm()
	acting.Wait()
	w.checkRecovery()

	stopPods()
	time.Sleep(lingers - time.Second)
	w.checkGoroutines()
	pods.Wait() // synctest finds the goroutines that outlast their client
}

func (w *world) take(s step, acting *sync.WaitGroup) {
	p := w.podAt(s.number)
	p.record("STEP %v", s)
	ctx, cancel := context.WithTimeout(w.storm, s.lasts)
	acting.Go(func() {
		defer cancel()
		w.rest(ctx, time.Hour)
	})
	acting.Go(func() {
		defer cancel()
		err := actionNamed[s.action].do(ctx, p, s.number)
		p.record("%s has ended: %v", s.action, err)
	})
	time.Sleep(time.Microsecond) // the action begins first
	w.write(w.random(s.number, s.lasts), s.writes, 0)
	w.rest(w.storm, s.wait)
}

func (w *world) podAt(n int) *process { return w.pods[n%len(w.pods)].Load() }

func (w *world) checkGoroutines() {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		if strings.Contains(stack, "eventstore/listener") || strings.Contains(stack, "eventstore/subscription") {
			w.trace.fail("goroutine left: %s", stack)
		}
	}
}

// The streams of the writer. The first one is the busiest, and the last one is in another category.
var streams = strings.Fields("order-0 order-0 order-0 order-1 order-2 order-3 order-4 order-größe user-1")

func orderStream(n int) string { return streams[n%(len(streams)-1)] }

var noise = []es.EventData{{Type: "noise"}}

// write appends events, on which the handler fails for a while.
func (w *world) write(r *rand.Rand, count int, failFor time.Duration) {
	w.writing <- struct{}{}
	defer w.writing.end()
	for count > 0 {
		stream, batch := oneOf(r, streams...), make([]es.EventData, 1+r.IntN(min(count, 12)))
		count -= len(batch)
		expected := es.ExpectedVersion(w.lengths[stream] - 1)
		for i := range batch {
			batch[i] = es.EventData{ID: uuid.New(), Type: oneOf(r, "paid", "paid", "viewed")}
			isLarge := r.IntN(12) == 0 && w.has("large")
			if isLarge {
				batch[i].Data = make([]byte, 500_000)
			}
			batch[i].Metadata = w.oracle.expect(stream, w.lengths[stream], batch[i].Type, failFor)
			w.lengths[stream]++
		}
		for w.append(stream, expected, batch) != nil {
			time.Sleep(time.Second)
		}
		w.oracle.recordStored(len(batch))
	}
}

func (w *world) append(stream string, expected es.ExpectedVersion, batch []es.EventData) error {
	ctx := context.Background() // the oracle must know the outcome
	if !w.has("transactions") || len(batch)%3 != 0 {
		return errorOf(w.writer.Append(ctx, stream, expected, batch))
	}
	t := must(w.writer.StartTransaction(ctx, stream, expected))
	return errors.Join(t.Write(ctx, batch), errorOf(w.writer.Append(ctx, "noise-1", es.Any, noise)), errorOf(t.Commit(ctx)))
}

// rest is a sleep that a handler can cut short with nudge, so that faults begin and end in the middle of the work.
func (w *world) rest(ctx context.Context, d time.Duration) {
	if d == 0 {
		return
	}
	select {
	case <-w.nudges:
	case <-time.After(d):
	case <-ctx.Done():
	}
}

func (w *world) nudge() error {
	select {
	case w.nudges <- struct{}{}:
		time.Sleep(150 * time.Millisecond)
	default:
	}
	return nil
}

// roll returns a random number below n if the plan has the option and the faults have not ended, and otherwise 0.
func (w *world) roll(option string, n int) int {
	if !w.has(option) || w.storm.Err() != nil {
		return 0
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.luck[option].IntN(n)
}

// turn is a lock for which a goroutine may wait in virtual time.
type turn chan struct{}

func newTurn() turn { return make(turn, 1) }

func (t turn) end() { <-t }

func (t turn) do(ctx context.Context, f func() error) error {
	select {
	case t <- struct{}{}:
		defer t.end()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func errorOf[T any](_ T, err error) error { return err }

// must is for errors that only a mistake in the swarm can cause.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
