package listener_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// A listener of each kind moves between its own subscription and a fan-out, while that starts and stops, connections break and
// handlers lag. Each must handle every event once and in the order of its key, and CatchUp must not return early. In the end, each
// must have reported that it has caught up, and all must share one download again.
func TestHandoversToAFanoutLoseNothing(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(5, 42)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newHandoverRun(t, seed)
				steps := []func(){
					r.startFanoutAfterAnOutage, r.startFanoutAfterAnOutage, r.toggleFanout, r.toggleFanout, r.blockFanout,
					r.writeSteadily, r.writeOthers, r.overflow, r.outage, r.stall, r.holdLinks, r.changeSpeeds, r.restartOne, r.catchUp,
				}
				for _, i := range r.random.Perm(len(steps))[:10] {
					steps[i]()
					r.sleep(0, time.Millisecond, 50*time.Millisecond, time.Second, 3*time.Second, 31*time.Second)
				}
				r.finish()
			})
		})
	}
}

// handoverSource is what the listeners follow. It has the events whose streams and types have the two prefixes.
type handoverSource struct {
	stream                   string
	where                    eventstore.Filter
	streamPrefix, typePrefix string
	isIndex                  bool
}

var handoverSources = []handoverSource{
	{stream: eventstore.AllStreams},
	{stream: "order-0", streamPrefix: "order-0"},
	{stream: eventstore.AllStreams, where: eventstore.Category("order"), streamPrefix: "order-"},
	{stream: "$ce-order", streamPrefix: "order-"},
	{stream: eventstore.AllStreams, where: eventstore.EventTypePrefix("paid"), typePrefix: "paid"},
	{stream: "order-0", where: eventstore.EventTypePrefix("paid"), streamPrefix: "order-0", typePrefix: "paid"},
	{stream: eventstore.AllStreams, where: eventstore.StreamPrefix("$idx-ce-order"), streamPrefix: "order-", isIndex: true},
}

type handoverRun struct {
	t          *testing.T
	random     *rand.Rand
	source     handoverSource
	srv        *eventstoretest.Server
	writer     *eventstore.Client
	fanout     *listener.Fanout
	stopFanout func() // nil unless it runs
	readers    []*handoverReader
	background sync.WaitGroup
	downloaded atomic.Int64 // bytes, by the listeners and the fan-out
	written    int64        // events, each of which has its serial number as metadata
	want       []int64      // the serial numbers of the events in source
}

func anyOf[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

func newHandoverRun(t *testing.T, seed uint64) *handoverRun {
	t.Helper()
	r := &handoverRun{t: t, random: rand.New(rand.NewPCG(seed, 1)), source: handoverSources[seed%uint64(len(handoverSources))]}
	dialect := []server.Dialect{server.Dialect50(), server.Dialect2110(), server.Dialect2310()}[seed%3]
	if r.source.isIndex {
		dialect = server.Dialect261()
	}
	opts := []eventstoretest.Option{eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}), eventstoretest.NoAuth()}
	if r.source.stream == "$ce-order" {
		opts = append(opts, eventstoretest.Projections())
	}
	r.srv = eventstoretest.Run(t, opts...)
	url := r.srv.URL()
	if seed%3 == 2 || r.source.isIndex {
		url = r.srv.GRPCURL()
	}
	r.writer = meteredClient(t, r.srv, r.srv.DirectURL(), new(atomic.Int64))
	client := meteredClient(t, r.srv, url, &r.downloaded)
	ofFanout := anyOf(r.random, client, meteredClient(t, r.srv, url, &r.downloaded))
	var err error
	r.fanout, err = listener.NewFanout(ofFanout, listener.FanoutConfig{Stream: r.source.stream, Where: r.source.where})
	require.NoError(t, err)
	r.write(anyOf(r.random, 0, 30))
	for _, kind := range []string{"plain", "parallel", "batch", "tx"} {
		r.addReader(client, kind)
	}
	return r
}

// meteredClient returns a client that adds the bytes that it receives to downloaded.
func meteredClient(t *testing.T, srv *eventstoretest.Server, url string, downloaded *atomic.Int64) *eventstore.Client {
	t.Helper()
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := srv.Dial(ctx, network, address)
		return meteredConn{conn, downloaded}, err
	}
	c, err := eventstore.Connect(t.Context(), url, eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

type meteredConn struct {
	net.Conn
	downloaded *atomic.Int64
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.downloaded.Add(int64(n))
	return n, err
}

// handoverReader is a listener, and what it has handled.
type handoverReader struct {
	*listener.Listener
	name     string
	keys     int64 // the order holds within each
	stop     func() error
	delay    atomic.Int64 // of the handler
	isBehind atomic.Bool  // according to the callbacks
	// A stop repeats the events that have overtaken others under Config.Parallel, which would hide a handover that repeats events.
	mayRestart bool

	mu      sync.Mutex
	handled []int64
}

func (r *handoverRun) addReader(client *eventstore.Client, kind string) {
	reader := &handoverReader{keys: 1, mayRestart: kind != "parallel"}
	cfg := listener.Config{
		Name: kind, Stream: r.source.stream, Where: r.source.where, Fanout: r.fanout, PageSize: anyOf(r.random, 0, 5, 10, 50),
		Partitions: anyOf(r.random, 0, 0, 3), SaveEvery: 10,
		OnCaughtUp: func(context.Context) { reader.isBehind.Store(false) },
		OnNotice: func(n subscription.Notice) {
			if n.Kind == subscription.NoticeFellBehind {
				reader.isBehind.Store(true)
			}
		},
	}
	if cfg.Partitions > 0 || kind == "parallel" {
		reader.keys = 7
		cfg.Key = func(e eventstore.ResolvedEvent) string { return fmt.Sprint(serialOf(e) % reader.keys) }
	}
	reader.name = fmt.Sprintf("%s with %d partitions", kind, cfg.Partitions)
	reader.Listener = newOfKind(r.t, kind, client, cfg, reader.handle)
	reader.stop = start(r.t, reader.Listener)
	r.readers = append(r.readers, reader)
}

// serialOf returns 0 for a record of the server.
func serialOf(e eventstore.ResolvedEvent) int64 {
	serial, _ := strconv.ParseInt(string(e.Event.Metadata), 10, 64)
	return serial
}

func (h *handoverReader) handle(ctx context.Context, e eventstore.ResolvedEvent) error {
	serial := serialOf(e)
	if serial == 0 {
		return nil
	}
	time.Sleep(time.Duration(h.delay.Load()))
	listener.AfterCommit(ctx, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.handled = append(h.handled, serial)
	})
	return nil
}

func (h *handoverReader) serials() []int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.handled)
}

func (h *handoverReader) byKey(serials []int64) map[int64][]int64 {
	keys := map[int64][]int64{}
	for _, serial := range serials {
		keys[serial%h.keys] = append(keys[serial%h.keys], serial)
	}
	return keys
}

func (r *handoverRun) sleep(choices ...time.Duration) { time.Sleep(anyOf(r.random, choices...)) }

// write appends events to random streams.
func (r *handoverRun) write(events int) {
	for events > 0 {
		count := 1 + r.random.IntN(min(events, 40))
		r.writeTo(anyOf(r.random, "order-0", "order-0", "order-0", "order-1", "user-1"), anyOf(r.random, "paid", "paid", "viewed"), count, 0)
		events -= count
	}
}

func (r *handoverRun) writeTo(stream, eventType string, count, size int) {
	events := make([]eventstore.EventData, count)
	for i := range events {
		r.written++
		events[i] = eventstore.EventData{Type: eventType, Data: make([]byte, size), Metadata: strconv.AppendInt(nil, r.written, 10)}
		if strings.HasPrefix(stream, r.source.streamPrefix) && strings.HasPrefix(eventType, r.source.typePrefix) {
			r.want = append(r.want, r.written)
		}
	}
	_, err := r.writer.Append(r.t.Context(), stream, eventstore.Any, events)
	require.NoError(r.t, err)
}

func (r *handoverRun) setDelays(choices ...time.Duration) {
	for _, reader := range r.readers {
		reader.delay.Store(int64(anyOf(r.random, choices...)))
	}
}

func (r *handoverRun) toggleFanout() {
	if r.stopFanout != nil {
		r.stopFanout()
		r.stopFanout = nil
		return
	}
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for r.fanout.Run(ctx) != nil && ctx.Err() == nil {
			time.Sleep(time.Second)
		}
	})
	r.stopFanout = func() {
		cancel()
		running.Wait()
	}
}

// startFanoutAfterAnOutage lets the listeners catch up alone and fall behind again, and starts the fan-out while they recover.
func (r *handoverRun) startFanoutAfterAnOutage() {
	if r.stopFanout != nil {
		r.toggleFanout()
	}
	r.setDelays(0)
	r.sleep(time.Millisecond, 3*time.Second, 10*time.Second)
	r.setDelays(20*time.Millisecond, 200*time.Millisecond, 400*time.Millisecond)
	r.outage()
	r.sleep(100*time.Millisecond, 2*time.Second, 8*time.Second)
	r.toggleFanout()
	r.sleep(0, 12*time.Second)
}

func (r *handoverRun) outage() {
	r.srv.Refuse()
	r.srv.Cut()
	r.write(anyOf(r.random, 0, 40, 150, 400)) // Config.Parallel takes almost 200 at once
	r.sleep(0, 0, time.Second, 12*time.Second)
	r.srv.Accept()
}

func (r *handoverRun) stall() {
	r.srv.Pause()
	r.write(20)
	r.sleep(time.Second, 40*time.Second)
	r.srv.Resume()
}

// blockFanout makes the fan-out fall behind the listeners.
func (r *handoverRun) blockFanout() {
	consumer := r.fanout.Attach(listener.AttachOptions{Buffer: 1})
	duration := anyOf(r.random, time.Second, 45*time.Second)
	r.background.Go(func() {
		time.Sleep(duration)
		_ = consumer.Close()
	})
}

func (r *handoverRun) writeSteadily() {
	for range 30 {
		r.write(1)
		time.Sleep(10 * time.Millisecond)
	}
}

func (r *handoverRun) writeOthers() { r.writeTo("user-1", "viewed", 120, 0) }

// overflow sometimes writes more bytes than a buffer holds. That takes longer than all other steps together.
func (r *handoverRun) overflow() {
	for range anyOf(r.random, 0, 0, 0, 22) {
		r.writeTo("order-0", "paid", 1, 450_000)
	}
}

// holdLinks keeps a category stream or an index behind the log while subscriptions begin.
func (r *handoverRun) holdLinks() {
	switch {
	case r.source.isIndex:
		defer r.srv.HoldIndexes()()
	case r.source.stream == "$ce-order":
		defer r.srv.HoldProjections()()
	}
	r.write(30)
	r.toggleFanout()
	r.restartOne()
	time.Sleep(time.Second)
}

func (r *handoverRun) changeSpeeds() { r.setDelays(0, 5*time.Millisecond, 200*time.Millisecond) }

func (r *handoverRun) restartOne() {
	reader := anyOf(r.random, r.readers...)
	if reader.mayRestart {
		assert.NoError(r.t, reader.stop(), reader.name) //nolint:testifylint // the other readers must be stopped too
		reader.stop = start(r.t, reader.Listener)
	}
}

func (r *handoverRun) catchUp() {
	reader := anyOf(r.random, r.readers...)
	want := slices.Clone(r.want)
	synctest.Wait() // for the links
	r.background.Go(func() {
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
		defer cancel()
		err := reader.CatchUp(ctx)
		if err == nil {
			assert.Subset(r.t, reader.serials(), want, "%s: CatchUp has returned early", reader.name)
		}
	})
}

func (r *handoverRun) finish() {
	if r.stopFanout == nil {
		r.toggleFanout()
	}
	defer r.toggleFanout()
	time.Sleep(10 * time.Second)
	r.setDelays(0)
	r.background.Wait()
	time.Sleep(45 * time.Second)

	const size = 100_000
	for range 3 { // an idle listener notices the fan-out with its next event
		r.downloaded.Store(0)
		r.writeTo("order-0", "paid", 1, size)
		time.Sleep(3 * time.Second)
	}
	assert.EqualValues(r.t, 1, r.downloaded.Load()/size, "downloads of the last event")
	for _, reader := range r.readers {
		assert.False(r.t, reader.isBehind.Load(), "%s: no OnCaughtUp has followed NoticeFellBehind", reader.name)
		assert.NoError(r.t, reader.stop(), reader.name) //nolint:testifylint // the other readers must be stopped too
		got := reader.serials()
		assert.Equal(r.t, reader.byKey(r.want), reader.byKey(got), "%s: handled %d of %d events", reader.name, len(got), len(r.want))
	}
}
