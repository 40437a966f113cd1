package faultnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"
)

// Dialer opens connections, such as [TCP], a network in memory or a test server. The faults need connections with a
// method CloseWrite, and a method Reset() or SetLinger(int) error.
type Dialer interface {
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
}

// TCP is the network of the operating system.
type TCP struct{}

// Dial connects to addr.
func (TCP) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, network, addr)
}

// Listen listens on addr.
func (TCP) Listen(network, addr string) (net.Listener, error) {
	return (&net.ListenConfig{}).Listen(context.Background(), network, addr)
}

// Network wraps another network, and adds faults to the connections that are dialled. It is safe for concurrent use
// and needs no Close.
type Network struct {
	inner    Dialer
	plan     Plan
	trace    trace
	recorder *recorder // nil: nothing is recorded
	conns    atomic.Int64
}

// New wraps a network. With testing/synctest, call it in the bubble, so that the times in its trace are right.
func New(inner Dialer, plan Plan) *Network {
	n := &Network{inner: inner, plan: plan}
	n.trace.start = time.Now()
	return n
}

// Record wraps a network without faults, and records where all frames are. See [Network.Recording].
func Record(inner Dialer) *Network {
	n := New(inner, Plan{})
	n.recorder = &recorder{}
	return n
}

// Dial connects over the wrapped network, and returns a [*Conn] with the faults of the plan for the next connection
// number. A dial that fails does not use a number.
func (n *Network) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	inner, err := n.inner.Dial(ctx, network, addr)
	if err != nil {
		n.trace.record(0, err.Error())
		return nil, err
	}
	number := int(n.conns.Add(1))
	n.trace.record(number, "to "+addr)
	return newConn(n, number, inner), nil
}

// Listen listens on the wrapped network. The accepted connections are not wrapped, because the faults happen at the
// dialling end.
func (n *Network) Listen(network, addr string) (net.Listener, error) {
	if l, ok := n.inner.(interface {
		Listen(network, addr string) (net.Listener, error)
	}); ok {
		return l.Listen(network, addr)
	}
	return nil, &net.OpError{Op: "listen", Net: network, Err: errors.ErrUnsupported}
}

// Conns returns how many connections were dialled.
func (n *Network) Conns() int { return int(n.conns.Load()) }

// Fired returns how many faults have happened.
func (n *Network) Fired() int { return n.trace.faults() }

// Recording returns where the frames were so far. It is empty unless the network was made by [Record].
func (n *Network) Recording() Recording { return n.recorder.recording() }

// Trace returns the last faults and events as text.
func (n *Network) Trace() string { return n.trace.String() }

// Explain returns what is needed to repeat a failure: the seed, the plan, the faults of a random plan so far, and the
// trace. [Report] adds the command.
func (n *Network) Explain() string {
	var b strings.Builder
	if seed, ok := n.plan.Seed(); ok {
		fmt.Fprintf(&b, "seed %d\nplan: %s\nfaults of connections 1 to %d: %s", seed, n.plan, n.Conns(), n.plan.Fixed(n.Conns()))
	} else {
		fmt.Fprintf(&b, "plan: %s", n.plan)
	}
	fmt.Fprintf(&b, "\ntrace: %s", n.Trace())
	return b.String()
}
