package restores

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// run carries out a plan.
type run struct {
	plan
	t             *testing.T
	consumer      consumer
	old, restored *node
	client        *eventstore.Client
	first, last   string // the labels of the stream before the fault, and in the end

	isArmed       atomic.Bool  // the consumer has begun
	bytes, events atomic.Int64 // since then
	begins        sync.Once    // the fault
	begun         chan int64   // from beginFault to finishFault: how many events the consumer had got

	mu      sync.Mutex // guards the fields below
	serving *node      // nil during the downtime
	conns   []*memnet.Conn
}

// newRun starts both servers with the backup, and connects the client to the old one.
func newRun(t *testing.T, p plan, c consumer) *run {
	t.Helper()
	r := &run{plan: p, t: t, consumer: c, begun: make(chan int64, 1)}
	t.Cleanup(func() { time.Sleep(time.Second) }) // measuredConn.Read returns
	r.first, r.last = r.histories()
	r.old = startNode(t, &r.plan)
	r.restored = r.old
	var both sync.WaitGroup // so that the events have the same times
	if p.Fault.restores() {
		r.restored = startNode(t, &r.plan)
		both.Go(func() { assert.NoError(t, r.restored.write(t.Context(), backupPart, p.Backup, p.Padding)) })
	}
	both.Go(func() { assert.NoError(t, r.old.write(t.Context(), backupPart, p.Backup, p.Padding)) })
	both.Wait()
	if p.Fault.restores() && p.HasEpoch {
		restarted, err := r.restored.server.Restart()
		require.NoError(t, err)
		r.restored.server = restarted
		r.restored.direct = connect(t, tcpTarget, r.restored.network.Dial)
	}
	r.serving = r.old

	target, dial := grpcTarget, r.dial
	switch p.Route {
	case overTCP:
		target = tcpTarget
	case behindProxy:
		dial = grpcproxy.Start(t, r.dial, httpAddress, grpcproxy.Limits{}).Dial
	case overGRPC:
	}
	r.client = connect(t, target, faultnet.Distance{Inner: dialer(dial), RoundTrip: p.RoundTrip}.Dial)
	return r
}

type dialer func(ctx context.Context, network, addr string) (net.Conn, error)

func (d dialer) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return d(ctx, network, addr)
}

// dial connects to the server that is running.
func (r *run) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.serving == nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	c, err := r.serving.network.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	r.conns = append(r.conns, c.(*memnet.Conn))
	return measuredConn{c, r}, nil
}

// measuredConn limits the speed of a connection from the server, and counts its bytes.
type measuredConn struct {
	net.Conn
	run *run
}

func (c measuredConn) Read(b []byte) (int, error) {
	r := c.run
	n, err := c.Conn.Read(b[:min(len(b), 1+r.plan.bytes()/50)])
	time.Sleep(time.Duration(n) * time.Second / bytesPerSecond)
	if r.isArmed.Load() && r.Measure == byBytes && r.bytes.Add(int64(n)) >= int64(r.Moment*float64(r.plan.bytes())) {
		r.beginFault()
	}
	return n, err
}

// diverge writes the rest of both histories.
func (r *run) diverge(ctx context.Context) {
	var both sync.WaitGroup
	both.Go(func() { assert.NoError(r.t, r.old.write(ctx, lostPart, r.Backup+r.Lost-len(r.old.labels), r.Padding)) })
	if !r.ReusesIDs {
		both.Wait()
		time.Sleep(time.Second)
	}
	if r.Fault.restores() {
		both.Go(func() { assert.NoError(r.t, r.restored.write(ctx, newPart, r.New, r.NewPadding)) })
	}
	both.Wait()
}

// arm lets the fault happen at its moment, or a second after the estimated end of the read if the moment never comes.
func (r *run) arm() {
	r.isArmed.Store(true)
	wait := 2*r.duration() + time.Second
	if r.Measure == byTime {
		wait = time.Duration(r.Moment * float64(r.duration()))
	}
	time.AfterFunc(wait, r.beginFault)
}

// count is called inside the consumer's loop, for each event of the stream.
func (r *run) count() {
	if !r.isArmed.Load() {
		return
	}
	moment := max(1, int64(r.Moment*float64(r.Backup+r.Lost-r.Cached)))
	if r.events.Add(1) == moment && r.Measure == byEvents {
		r.beginFault()
		time.Sleep(r.Pause)
	}
}

// beginFault makes the server unreachable, and leaves the rest of the fault to finishFault.
func (r *run) beginFault() {
	r.begins.Do(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.serving = nil
		if r.Fault != stopAndRestore && r.Fault != restart {
			for _, c := range r.conns {
				c.Reset()
			}
		}
		r.begun <- r.events.Load()
	})
}

// finishFault waits for beginFault, brings a server back, and writes the later events.
func (r *run) finishFault(ctx context.Context) error {
	got := <-r.begun
	if r.Fault.removes() {
		if err := r.remove(ctx, got); err != nil {
			return err
		}
	}
	switch r.Fault {
	case crashAndRestore, stopAndRestore:
		if err := r.old.server.Close(); err != nil { //nolint:contextcheck // it takes no context
			return err
		}
	case restart, truncate, scavenge:
		restarted, err := r.old.server.Restart() //nolint:contextcheck // it takes no context
		if err != nil {
			return err
		}
		r.old.server = restarted
	case cut:
	}
	time.Sleep(r.Downtime)
	r.mu.Lock()
	r.serving = r.restored
	r.mu.Unlock()
	time.Sleep(r.LaterAfter)
	return r.restored.write(ctx, laterPart, r.Later, r.Padding)
}

// remove truncates the stream up to and including the last event that the consumer has got.
func (r *run) remove(ctx context.Context, got int64) error {
	before := got
	if r.consumer.isBackward {
		all := int64(len(r.old.labels))
		before = min(all-got+1, all)
	}
	_, err := r.old.direct.SetMetadata(ctx, stream, eventstore.Any, eventstore.StreamMetadata{TruncateBefore: before})
	if err != nil || r.Fault != scavenge {
		return err
	}
	_, err = r.old.direct.Scavenge(ctx)
	time.Sleep(time.Millisecond) // it ends
	return err
}
