package followers

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// Life is one run of a process, from its start until it is stopped or killed. A killed process is dead at once. Its
// goroutines still get the time to end, but nothing that they do reaches the server, a store or the tape.
type Life struct {
	*Run
	Client   *eventstore.Client
	Context  context.Context //nolint:containedctx // belongs to the life; its end stops the process
	process  *process
	name     string
	line     *faultnet.Network
	noFaults bool // the last part of the test, without injected faults
	end      context.CancelFunc
	exited   chan struct{} // closed by exit; the next life may start then
	exit     func()

	processPause suspension // of the process
	linePause    suspension // of its connections

	mu        sync.Mutex // guards the fields below
	rnd       *rand.Rand
	leg       *Leg          // for a listener
	leased    time.Duration // the time at which it got its lease, by the clock of the tape
	wasPaused bool          // the process was paused at some time
	dead      bool
	conns     []*faultnet.Conn
}

var (
	errDead     = errors.New("the process was killed")
	errInjected = errors.New("error on purpose")
)

// Name returns the name of the checkpoint that the process moves. It is its own name, or a common one if the
// processes share a checkpoint.
func (l *Life) Name() string {
	if l.rules.Shared {
		return sharedName
	}
	return l.process.name
}

const sharedName = "all"

// Draw returns a number from 0 to n-1.
func (l *Life) Draw(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rnd.IntN(n)
}

// Begin records the start of a leg.
func (l *Life) Begin(name string, checkpoint eventstore.Checkpoint) *Leg {
	l.tape.mu.Lock()
	l.tape.legs++
	leg := &Leg{life: l, name: name, number: l.tape.legs}
	l.tape.mu.Unlock()
	l.mu.Lock()
	leg.leased = l.leased
	l.mu.Unlock()
	leg.record(entry{kind: begins, checkpoint: checkpoint})
	return leg
}

// startListener records the start of a leg of a listener. The handler and the store then record their entries for
// this leg.
func (l *Life) startListener(checkpoint eventstore.Checkpoint) {
	leg := l.Begin(l.Name(), checkpoint)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leg = leg
}

// Leg returns the current leg of the listener, or nil if it has not loaded its checkpoint yet.
func (l *Life) Leg() *Leg {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leg
}

func (l *Life) isDead() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dead
}

// die kills the process.
func (l *Life) die(why string) {
	l.tape.add(entry{kind: happened, text: l.name + " was killed " + why})
	l.mu.Lock()
	l.dead = true
	l.mu.Unlock()
	l.cut()
	l.end()
	l.exit()
}

// recordLease records the time at which the process has got a lease.
func (l *Life) recordLease() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.leased = max(time.Since(l.tape.started), 1)
}

// pause suspends the process. Its connections, stores and handlers wait until the time is over.
func (l *Life) pause(d time.Duration) {
	l.mu.Lock()
	l.wasPaused = true
	l.mu.Unlock()
	l.processPause.pause(d)
}

// cut breaks all connections.
func (l *Life) cut() {
	l.mu.Lock()
	conns := l.conns
	l.conns = nil
	l.mu.Unlock()
	for _, c := range conns {
		c.Reset()
	}
}

// suspension is the state of something that can be paused.
type suspension struct {
	mu    sync.Mutex // guards what follows
	until time.Time
}

func (s *suspension) pause(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until = time.Now().Add(d)
}

// waitWhilePaused returns when the pause is over.
func (s *suspension) waitWhilePaused() {
	for {
		s.mu.Lock()
		d := time.Until(s.until)
		s.mu.Unlock()
		if d <= 0 {
			return
		}
		time.Sleep(d)
	}
}

// waitWhilePaused returns when the pause of the process is over.
func (l *Life) waitWhilePaused() { l.processPause.waitWhilePaused() }

func (l *Life) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := l.line.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	conn := c.(*faultnet.Conn)
	l.mu.Lock()
	dead := l.dead
	l.conns = append(l.conns, conn)
	l.mu.Unlock()
	if dead {
		_ = conn.Close()
		return nil, errDead
	}
	return &pausableConn{Conn: conn, life: l}, nil
}

// pausableConn is a connection that waits while its process is paused.
type pausableConn struct {
	*faultnet.Conn
	life   *Life
	buffer faultnet.SendBuffer
}

func (c *pausableConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.life.linePause.waitWhilePaused()
	c.life.waitWhilePaused()
	return n, err
}

func (c *pausableConn) Write(b []byte) (int, error) { return c.buffer.Write(b, c.send) }

func (c *pausableConn) send(b []byte) (int, error) {
	c.life.waitWhilePaused()
	c.life.linePause.waitWhilePaused()
	return c.Conn.Write(b)
}

// Work simulates the handler of a process. It may succeed, take some time, block, return an error, panic, or kill the
// process. The function effect stores the result of the handler.
func (l *Life) Work(ctx context.Context, leg *Leg, events []eventstore.ResolvedEvent, effect func() error) error {
	var seen []eventCopy
	for _, e := range events {
		seen = append(seen, copyEvent(e))
	}
	l.waitWhilePaused()
	leg.record(entry{kind: delivered, events: seen})
	if effect != nil {
		if err := effect(); err != nil {
			leg.record(entry{kind: failed, events: seen, text: err.Error()})
			return err
		}
	}
	err := l.simulateWork(ctx)
	switch {
	case l.isDead():
		return errDead
	case errors.Is(err, errPanic):
		leg.record(entry{kind: failed, events: seen, text: err.Error()})
		panic(err)
	case err != nil:
		leg.record(entry{kind: failed, events: seen, text: err.Error()})
		return err
	}
	for i, e := range events {
		seen[i] = copyEvent(e) // copied again, to check that the client has not reused the memory
	}
	leg.record(entry{kind: finished, events: seen, checkpoint: seen[len(seen)-1].checkpoint})
	return nil
}

var errPanic = errors.New("panic on purpose")

// simulateWork takes some time, and sometimes fails.
func (l *Life) simulateWork(ctx context.Context) error {
	if l.noFaults {
		return nil
	}
	if l.rules.Replayed && l.Draw(3) == 0 { // often, so that it fails several times for the same event
		return errInjected
	}
	switch n := l.Draw(1000); {
	case n < 4:
		l.die("while it handles an event")
	case n < 10:
		l.pause(l.randomPause())
	case n < 50:
		return errInjected
	case n < 60:
		return errPanic
	case n < 75:
		l.sleep(ctx, 8*time.Second)
	case n < 200:
		l.sleep(ctx, 300*time.Millisecond)
	}
	l.waitWhilePaused()
	if l.Draw(2) == 0 {
		return ctx.Err()
	}
	return nil
}

// randomPause returns how long a process is paused.
func (l *Life) randomPause() time.Duration {
	return time.Duration(l.Draw(8000)) * time.Millisecond / l.speedup
}

// sleep waits. In half of the cases it returns early when the context ends, because not all handlers look at their
// context.
func (l *Life) sleep(ctx context.Context, longest time.Duration) {
	d := time.Duration(l.Draw(int(longest/l.speedup/time.Millisecond))) * time.Millisecond
	if l.Draw(2) == 0 {
		time.Sleep(d)
		return
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
