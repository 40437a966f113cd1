package swarm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// lingers is how long a client stays open after the last Run, so that closing it hides no goroutine.
const lingers = 12 * time.Second

// process is one life of a pod, or a job whose listener never runs.
type process struct {
	*world
	pod, name string
	cfg       listener.Config
	listener  *listener.Listener
	clients   []*es.Client    // the first one is the listener's
	life      context.Context //nolint:containedctx // exit ends it
	exit      context.CancelFunc

	troubles     [troubleCount]atomic.Int32
	links        sync.Map // the keys are its connections
	cancelFanout atomic.Pointer[context.CancelFunc]
	knownLosses  atomic.Int64 // oracle.losses when it started, or after its own Reset

	// These are about the present call of Run.
	runs       int
	wasStopped atomic.Bool
	wasStandby atomic.Bool
}

// trouble is a state of a process.
type trouble int

const (
	dead      trouble = iota
	offline           // it cannot dial
	stalled           // it receives nothing
	frozen            // it receives nothing, and its handler and its calls of the store stand still
	storeDown         // its calls of the store fail
	noFanout          // its fan-out does not start
	paused            // Pause has returned, so its handler must not be called
	troubleCount
)

func (p *process) begin(t trouble) (end func()) {
	p.troubles[t].Add(1)
	return func() { p.troubles[t].Add(-1) }
}

func (p *process) is(t trouble) bool { return p.troubles[t].Load() > 0 }

var (
	errDatabase = fmt.Errorf("%w: injected", listener.ErrStoreUnavailable)
	errEvent    = errors.New("injected failure")
	errPanic    = errors.New("injected panic")
	errNetwork  = errors.New("no route")
)

func (w *world) newProcess(pod string, life int) *process {
	p := &process{world: w, pod: pod, name: fmt.Sprint(pod, ".", life)}
	p.knownLosses.Store(w.oracle.losses.Load())
	p.life, p.exit = context.WithCancel(context.Background())
	p.cfg = listener.Config{Name: "model", Stream: w.source.stream, Where: w.source.where, AllowTruncated: w.oracle.hasAcceptedGaps()}
	p.connect()
	for _, name := range w.options {
		o := optionNamed[name]
		if o.config != nil && p.uses(name) {
			o.config(p, p.randomFor(name))
		}
	}
	p.listener = must(p.newListener())
	return p
}

func (p *process) drifts(option string) bool { return p.has("drift") && optionNamed[option].drifts }

// uses reports whether this process has an option. Two in five lack one that drifts.
func (p *process) uses(option string) bool {
	lacksIt := p.drifts(option) && p.random("uses", option, p.name).IntN(5) < 2
	return p.has(option) && !lacksIt
}

// randomFor returns the source of an option's values.
func (p *process) randomFor(option string) *rand.Rand {
	if p.drifts(option) {
		return p.random(option, p.name)
	}
	return p.random(option)
}

func (p *process) connect() *es.Client {
	url := p.tcpURL
	if p.uses("grpc") || p.has("index") {
		url = p.grpcURL
	}
	opts := []es.Option{es.WithDialer(p.dial), es.WithLazyConnect(), es.WithLogger(slog.New(slog.NewTextHandler(p, nil)))}
	for _, name := range p.options {
		if optionNamed[name].client != nil && p.uses(name) {
			opts = append(opts, optionNamed[name].client)
		}
	}
	c := must(es.Connect(context.Background(), strings.Replace(url, "admin:changeit@", "", 1), opts...))
	p.clients = append(p.clients, c)
	return c
}

func (p *process) newListener() (*listener.Listener, error) {
	var db listener.TxStore[*tx] = leaser{store{p: p}}
	if p.has("noLeases") {
		db = store{p: p}
	}
	if p.cfg.Store == nil && !p.has("tx") {
		p.cfg.Store = db
	}
	c := p.clients[0]
	switch {
	case p.has("tx") && p.uses("batch"):
		return listener.NewTxBatch(c, p.cfg, db, p.handleBatch)
	case p.has("tx"):
		return listener.NewTx(c, p.cfg, db, p.handle)
	case p.uses("batch"):
		return listener.NewBatch(c, p.cfg, func(ctx context.Context, batch []es.ResolvedEvent) error { return p.handleBatch(ctx, nil, batch) })
	}
	return listener.New(c, p.cfg, func(ctx context.Context, e es.ResolvedEvent) error { return p.handle(ctx, nil, e) })
}

// supervise starts a new process in a pod whenever one ends, until ctx does.
func (w *world) supervise(ctx context.Context, pod int, all *sync.WaitGroup) {
	for life := 1; ; life++ {
		p := w.podAt(pod)
		context.AfterFunc(ctx, p.exit)
		all.Go(p.runFanout)
		p.runListener()
		if ctx.Err() != nil {
			time.Sleep(lingers)
		}
		all.Go(p.kill)
		ended := pause.For(ctx, time.Second)
		if ended != nil {
			return
		}
		w.pods[pod].Store(w.newProcess(p.pod, life)) //nolint:contextcheck // a process has its own context
	}
}

// runListener calls Run, again after each Stop, until the process ends.
func (p *process) runListener() {
	defer p.exit()
	for p.life.Err() == nil {
		p.runs++
		p.wasStopped.Store(false)
		p.wasStandby.Store(false)
		err := p.listener.Run(p.life)
		p.record("Run has returned %v", err)
		if !p.mayEndWith(err) {
			p.trace.fail("Run ends: %s gets %v", p.name, err)
		}
		if err != nil {
			return
		}
	}
}

func (p *process) runFanout() {
	for p.cfg.Fanout != nil && p.life.Err() == nil {
		p.rest(p.life, ms(p.roll("flakyFanout", 60_000)))
		ctx, cancel := context.WithTimeout(p.life, cmp.Or(ms(p.roll("flakyFanout", 8000)), time.Hour))
		p.cancelFanout.Store(&cancel)
		if !p.is(noFanout) {
			p.record("the fan-out starts")
			err := p.cfg.Fanout.Run(ctx)
			p.record("the fan-out has returned %v", err)
		}
		cancel()
		_ = pause.For(p.life, 100*time.Millisecond)
	}
}

func (p *process) stopFanout() {
	cancel := p.cancelFanout.Load()
	if cancel != nil {
		(*cancel)()
	}
}

func (p *process) kill() {
	p.begin(dead)
	p.exit()
	p.cut()
	for _, c := range p.clients {
		_ = c.Close()
	}
}

// thaw waits while the process is frozen.
func (p *process) thaw() {
	for p.is(frozen) && !p.is(dead) {
		time.Sleep(200 * time.Millisecond)
	}
}

// pass lets the faults of a place strike.
func (p *process) pass(ctx context.Context, at place) error {
	for _, o := range p.faults[at] {
		if p.storm.Err() != nil {
			return nil //nolint:nilerr // the faults have ended
		}
		err := o.fault(ctx, p)
		if err != nil {
			return err
		}
	}
	return nil
}

func (p *process) handleBatch(ctx context.Context, t *tx, batch []es.ResolvedEvent) error {
	for _, e := range batch {
		err := p.handle(ctx, t, e)
		if err != nil {
			return err
		}
	}
	return nil
}

// handle adds a row for the event: in t, or at once if t is nil.
func (p *process) handle(ctx context.Context, t *tx, got es.ResolvedEvent) error {
	e := p.oracle.find(got)
	if e == nil {
		return nil
	}
	err := p.pass(ctx, beforeHandler)
	if err != nil {
		return err
	}
	p.thaw()
	if t == nil && p.has("replicas") && ctx.Err() != nil { // its successor may be further already
		return ctx.Err()
	}
	isRepair := t != nil && t.deleted != ""
	if p.is(paused) && !isRepair {
		p.trace.fail("not paused: %s gets %v", p.name, e)
	}
	err = p.failOn(ctx, e)
	if err != nil {
		return err
	}
	if t == nil {
		p.record("applies %v", e)
		p.oracle.commit(&tx{added: []*event{e}})
	} else {
		t.added = append(t.added, e)
	}
	listener.AfterCommit(ctx, func() { p.oracle.checkCommitted(e) })
	return nil
}

// failOn returns the error of the handler for an event, or panics.
func (p *process) failOn(ctx context.Context, e *event) error {
	err := p.pass(ctx, inHandler)
	if p.is(dead) || errors.Is(err, errDatabase) {
		return errDatabase
	}
	isPoison := time.Now().Before(e.failsUntil) && p.storm.Err() == nil
	if err == nil && !isPoison {
		return nil
	}
	p.record("fails on %v", e)
	p.oracle.recordFailure(e)
	if errors.Is(err, errPanic) {
		panic(err)
	}
	return errEvent
}

func (p *process) record(format string, args ...any) { p.trace.record(p.name+" "+format, args...) }

// Write adds the log of the library to the trace.
func (p *process) Write(line []byte) (int, error) {
	_, text, _ := strings.Cut(strings.TrimSpace(string(line)), "level=")
	if strings.Contains(text, "a listener is waiting") {
		p.wasStandby.Store(true)
	}
	p.record("%.400s", text)
	return len(line), nil
}

func (p *process) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if p.is(dead) || p.is(offline) {
		return nil, errNetwork
	}
	c, err := p.network.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	p.links.Store(c, nil)
	return link{c, p}, nil
}

func (p *process) cut() {
	for c := range p.links.Range {
		_ = c.(net.Conn).Close()
	}
}

// link delays or cuts what the server sends.
type link struct {
	net.Conn
	p *process
}

func (l link) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	if n > 0 && n < len(b) { // a full buffer is in the middle of a reply, which has travelled already
		fault := l.p.pass(context.Background(), fromServer)
		if fault != nil {
			_ = l.Close()
			n /= 2
		}
	}
	for err == nil && l.isBlocked() {
		time.Sleep(200 * time.Millisecond)
		_, err = l.Write(nil) // fails once it is closed
	}
	return n, err
}

func (l link) isBlocked() bool { return l.p.is(stalled) || l.p.is(frozen) }
