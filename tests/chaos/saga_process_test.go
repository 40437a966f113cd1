package chaos_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/saga"
)

// sagaProcess is one start of the shop. It is a hook of its own client, and injects its faults there, so that they
// are the same for each protocol and for a cluster.
type sagaProcess struct {
	run     *sagaRun
	name    string
	release int
	life    sagaLife

	client *eventstore.Client
	saga   atomic.Pointer[saga.Saga] // nil until New has returned
	cancel context.CancelFunc
	kill   func()
	killed chan struct{} // kill closes it
	ended  chan struct{} // is closed when New has failed or Run has returned

	losesReply atomic.Bool  // the next bytes from the server break the connection
	billed     atomic.Int64 // how often the step "book" has listed its commands

	mu           sync.Mutex
	random       *rand.Rand
	writes       int
	counted      int  // the requests of the kind that life.fault names
	isTakingOver bool // it has written to a lease
	frozenUntil  time.Time
	record       processRecord
}

// processRecord tells the oracle when a process could be expected to work.
type processRecord struct {
	release int
	ran     timeSpan   // from the call of Run until the stop or the kill
	faults  []timeSpan // each includes the time that the process may take to recover
}

type timeSpan struct{ from, until time.Time }

// start begins a process. If announces is set, it stores an event before and after New.
func (r *sagaRun) start(name string, release int, life sagaLife, announces bool) *sagaProcess {
	p := &sagaProcess{run: r, name: name, release: release, life: life, killed: make(chan struct{}), ended: make(chan struct{})}
	p.random = rand.New(rand.NewPCG(r.seed, uint64(life.after)))
	p.record.release = release
	r.notef("%s starts release %d: %+v", name, release, life)

	logger := slog.New(slog.NewTextHandler(p, &slog.HandlerOptions{Level: slog.LevelWarn}))
	own := []eventstore.Option{eventstore.WithDialer(p.dial), eventstore.WithHooks(p), eventstore.WithLogger(logger)}
	p.client = r.connect(slices.Concat(r.options, own)...)

	ctx, cancel := context.WithCancel(r.t.Context())
	p.cancel = cancel
	p.kill = sync.OnceFunc(func() {
		p.noteEnd()
		r.kills.Add(1)
		close(p.killed)
	})

	go func() {
		defer close(p.ended)
		err := p.main(ctx, announces)
		if ctx.Err() == nil && !p.isDead() {
			r.fail(fmt.Sprintf("%s has ended by itself: %v", name, err))
		}
	}()

	r.mu.Lock()
	defer r.mu.Unlock()
	r.processes = append(r.processes, p)
	return p
}

func (p *sagaProcess) main(ctx context.Context, announces bool) error {
	announce := func(text string) {
		if announces {
			p.run.store(ctx, "deploy-1", "deployed", shopFact{Text: text, Release: p.release})
		}
	}
	app := &shop{
		release:   p.release,
		client:    p.client,
		providers: p.run.providers,
		isDead:    p.isDead,
		onBilled:  func() { p.billed.Add(1) },
	}

	announce(beforeNew)
	s, err := saga.New(ctx, p.client, saga.Config{Name: "shop", Parallel: p.run.parallel}, app.rules()...)
	if err != nil {
		return err
	}
	p.run.isRecorded.Store(true)
	announce(afterNew)

	p.mu.Lock()
	p.record.ran.from = time.Now()
	p.mu.Unlock()

	p.saga.Store(s)
	return s.Run(ctx)
}

// end stops or kills the process, and waits for it.
func (p *sagaProcess) end(isKill bool) {
	if isKill {
		p.kill()
	}
	p.noteEnd()
	p.run.notef("%s ends, killed: %t", p.name, p.isDead())

	if p.isDead() {
		_ = p.client.Close()
	}
	p.cancel()

	select {
	case <-p.ended:
	case <-p.killed: // its fault has hit it during the stop
	}
	_ = p.client.Close()
	<-p.ended
}

func (p *sagaProcess) noteEnd() {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.record.ran.until.IsZero() {
		p.record.ran.until = time.Now()
	}
}

func (p *sagaProcess) isDead() bool {
	select {
	case <-p.killed:
		return true
	default:
		return false
	}
}

// Write adds a warning of the process to the trace.
func (p *sagaProcess) Write(line []byte) (int, error) {
	_, message, _ := strings.Cut(string(line), "msg=")
	if !p.isDead() && !strings.Contains(message, errProviderDown.Error()) {
		p.run.notef("%s logs %.300s", p.name, strings.TrimSpace(message))
	}
	return len(line), nil
}

// TraceCallStart implements eventstore.TraceCall.
//
// A frozen process makes no request. Its writes arrive afterward even if their contexts have ended, as do those that a
// process has sent just before it was suspended, or that the network has delayed. By then it may have lost the lease.
func (p *sagaProcess) TraceCallStart(ctx context.Context, info eventstore.CallStartInfo) context.Context {
	isWrite := info.Command == messages.WriteEvents && info.Stream != ""
	next := p.fateOf(info.Stream, isWrite && ctx.Err() == nil)
	if next.isKill {
		p.run.notef("%s is killed before %v of %q", p.name, info.Command, info.Stream)
		p.kill()
	}

	if next.wait > 0 {
		select {
		case <-time.After(next.wait):
		case <-p.killed:
		}
	}

	switch {
	case p.isDead():
		dead, cancel := context.WithCancel(ctx)
		cancel()
		return dead
	case next.isLate:
		p.run.notef("%s makes a late write to %q", p.name, info.Stream)
		return context.WithoutCancel(ctx)
	case next.losesReply:
		p.losesReply.Store(true)
	}
	return ctx
}

// TraceCallEnd implements eventstore.TraceCall.
func (*sagaProcess) TraceCallEnd(context.Context, eventstore.CallEndInfo) {}

// requestFate is what happens to one request.
type requestFate struct {
	wait                       time.Duration
	isKill, isLate, losesReply bool
}

const (
	// After a lost connection, a subscription may pause for a few backoffs of 100 ms.
	recoveryFromCut = time.Second
	// Work that has failed for a while is retried after a pause of up to 45 s.
	recoveryFromOutage = 45 * time.Second
)

func (p *sagaProcess) fateOf(stream string, isWrite bool) (fate requestFate) {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	if p.run.latency > 0 {
		fate.wait = time.Duration(p.random.Int64N(int64(p.run.latency)))
	}

	if p.counts(stream, isWrite) {
		p.counted++
		if fault := p.life.fault; p.counted == fault.number {
			fate.isKill = fault.freezes == 0
			p.frozenUntil = now.Add(fault.freezes)
			p.record.faults = append(p.record.faults, timeSpan{now, p.frozenUntil.Add(recoveryFromOutage)})
		}
	}
	if now.Before(p.frozenUntil) {
		fate.wait += p.frozenUntil.Sub(now)
		fate.isLate = isWrite
		return fate
	}

	if isWrite && p.life.loseEvery > 0 {
		p.writes++
		fate.losesReply = p.writes%p.life.loseEvery == 0
	}
	return fate
}

// counts reports whether a request is of the kind that life.fault names. p.mu must be locked.
func (p *sagaProcess) counts(stream string, isWrite bool) bool {
	isLease := strings.HasPrefix(stream, "checkpoint-")
	isRoster := strings.HasPrefix(stream, "saga_steps-")
	if isLease && isWrite {
		p.isTakingOver = true
	}

	switch p.life.fault.among {
	case anyRequest:
		return true
	case takeoverRequest:
		return p.isTakingOver && (isLease || isRoster)
	case rosterWrite:
		return isWrite && isRoster
	case listWrite:
		return isWrite && strings.HasPrefix(stream, "saga_deadlines-")
	case commandWrite:
		isMark := strings.HasPrefix(stream, "saga_noop-")
		isOfShop := !isLease && !strings.ContainsAny(stream, "_$")
		return isWrite && (isMark || isOfShop)
	}
	return false
}

func (p *sagaProcess) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := p.run.dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &processConn{Conn: conn, process: p}, nil
}

// processConn loses replies, and sends nothing for a dead process.
type processConn struct {
	net.Conn
	process *sagaProcess
}

func (c *processConn) Write(b []byte) (int, error) {
	if c.process.isDead() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *processConn) Read(b []byte) (int, error) {
	p := c.process
	n, err := c.Conn.Read(b)
	if err != nil || !p.losesReply.CompareAndSwap(true, false) {
		return n, err
	}

	p.mu.Lock()
	p.record.faults = append(p.record.faults, timeSpan{time.Now(), time.Now().Add(recoveryFromCut)})
	p.mu.Unlock()

	p.run.lostReplies.Add(1)
	_ = c.Close()
	return 0, net.ErrClosed
}
