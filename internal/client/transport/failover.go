package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// leaderHint is an ErrNotLeader or ErrServerReadOnly with the addresses of the leader. They are "" if the node does not
// know them.
type leaderHint struct {
	err         error
	tcp, secure string
}

func (e *leaderHint) Error() string {
	switch {
	case e.tcp != "":
		return fmt.Sprintf("%v: the leader is %s", e.err, e.tcp)
	case e.secure != "":
		return fmt.Sprintf("%v: the leader is %s with TLS", e.err, e.secure)
	}
	return e.err.Error()
}

func (e *leaderHint) Unwrap() error { return e.err }

// newLeaderHint decodes the part of NotHandled that has the addresses of the leader. It ignores invalid addresses.
func newLeaderHint(verdict error, info []byte) error {
	var m pb.LeaderInfo
	if err := (messages.Reply{Command: messages.NotHandled, Body: info}).Unmarshal(&m); err != nil {
		return &leaderHint{err: verdict}
	}
	address := func(host string, port int32) string {
		if host == "" || port < 1 || port > 65535 {
			return ""
		}
		return net.JoinHostPort(host, strconv.Itoa(int(port)))
	}
	return &leaderHint{
		err:    verdict,
		tcp:    address(m.GetExternalTcpAddress(), m.GetExternalTcpPort()),
		secure: address(m.GetExternalSecureTcpAddress(), m.GetExternalSecureTcpPort()),
	}
}

// hint is what a reply says about the leader. Calls send it to the supervisor.
type hint struct {
	addr        string     // of the leader; "" if the node does not know it
	needsLeader bool       // a call needs the leader, whatever Config.Preference is
	notLeader   bool       // the node has said that it does not lead, and not only that it is not ready
	lasting     bool       // the first hint about this connection is at least stableAfter older; the supervisor sets it
	leader      *conn.Conn // the connection whose node has confirmed that it leads; nil in all other hints
}

// reportHint sends a hint to the supervisor if the error of a reply says something about the leader.
func (t *Transport) reportHint(err error) {
	var leader *leaderHint
	h := hint{needsLeader: t.Preference == cluster.Leader}
	switch {
	case errors.As(err, &leader):
		t.noteCluster()
		h = hint{addr: leader.tcp, needsLeader: true, notLeader: true}
		if t.TLS != nil {
			h.addr = leader.secure // even if it is "": a client with TLS never dials a plain port
		}
	case !errors.Is(err, ErrNotReady):
		return
	}
	t.postHint(h)
}

// postHint sends a hint to the supervisor. It does not wait, and replaces an earlier hint that the supervisor has not
// received yet.
func (t *Transport) postHint(h hint) {
	for {
		select {
		case t.hints <- h:
			return
		default:
		}
		select {
		case <-t.hints:
		default:
		}
	}
}

// moveToNode connects to another node: the one in the hint, one that the cluster names, or the one to which the target
// leads now. It makes the new connection the present one and returns it. The old connection stays open until its calls
// have their replies. If there is no better node, moveToNode returns nil. waits has the pauses between attempts to move.
func (t *Transport) moveToNode(ctx context.Context, old *conn.Conn, h hint, waits backoff.BackOff) *conn.Conn {
	trying, cancel := context.WithCancel(ctx)
	defer cancel()
	t.Workers.Go(func() { // when the old connection ends, the supervisor must reconnect instead
		select {
		case <-old.Done():
			cancel()
		case <-trying.Done():
		}
	})
	next := t.dialHintOr(trying, h, func(ctx context.Context, hintFailed <-chan struct{}) *conn.Conn {
		if t.members != nil {
			return t.dialNamedMember(ctx, hintFailed, old.Addr(), h)
		}
		return t.redialTarget(ctx, hintFailed, old, h, waits)
	})
	if next == nil || t.probeAfterReconnect(trying, next) != nil {
		return nil
	}
	t.reconnects.Add(1)
	t.replaced.Store(old)
	t.publish(next)
	t.Workers.Go(func() {
		cause := fmt.Errorf("replaced by the connection to %s", next.Addr())
		old.Retire(ctx, cause)
		t.mu.Lock()
		t.past.add(old)
		t.mu.Unlock()
		t.reportDisconnected(old, cause)
	})
	return next
}

// dialHintOr dials the address in the hint and, at the same time, calls other. It returns the first connection. The hint
// alone is not reliable. A node may name a leader that has died a second ago, one that is suspended, or an address that
// only the nodes can reach.
func (t *Transport) dialHintOr(ctx context.Context, h hint, other func(ctx context.Context, hintFailed <-chan struct{}) *conn.Conn) *conn.Conn {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialled := make(chan *conn.Conn, 2) // each goroutine sends one connection, or nil
	hintFailed := make(chan struct{})   // closed when the hint has given no connection
	go func() {
		var c *conn.Conn
		if h.addr != "" {
			var err error
			c, err = t.dialAdvertised(ctx, h.addr).report()
			if err == nil {
				c = t.dropFormerLeader(ctx, t.dropNonLeader(ctx, c, h))
			} else if ctx.Err() == nil {
				t.reportFailure(h.addr, false)
			}
		}
		if c == nil {
			close(hintFailed)
		}
		dialled <- c
	}()
	go func() { dialled <- other(ctx, hintFailed) }()
	var next *conn.Conn
	for range 2 {
		switch c := <-dialled; {
		case c == nil:
		case next == nil:
			next = c
			cancel()
		default:
			c.Close()
		}
	}
	return next
}

// redialTarget calls dialTarget when dialling the hint has failed. If that dial hangs, redialTarget begins after a
// moment, and tries again with pauses while it lasts.
func (t *Transport) redialTarget(ctx context.Context, hintFailed <-chan struct{}, old *conn.Conn, h hint, waits backoff.BackOff) *conn.Conn {
	select {
	case <-hintFailed:
		return t.dialTarget(ctx, old, h)
	case <-ctx.Done():
		return nil
	case <-time.After(t.GossipTimeout / 4):
	}
	for {
		if c := t.dialTarget(ctx, old, h); c != nil {
			return c
		}
		select {
		case <-hintFailed:
			return nil
		case <-ctx.Done():
			return nil
		case <-time.After(nextInterval(waits)):
		}
	}
}

// dialTarget dials the address that the resolver returns, even if it is that of the old connection: a load balancer may
// lead to another node each time. It returns no connection to a node that says that it does not lead, unless the client
// has no other way to learn where the leader is.
func (t *Transport) dialTarget(ctx context.Context, old *conn.Conn, h hint) *conn.Conn {
	addr, err := t.resolve(ctx)
	if err != nil || addr == h.addr && t.Translate == nil || addr == old.Addr() && !t.anotherMayLead(ctx, old, h) {
		return nil
	}
	c, err := t.dialAddr(ctx, addr, addr).report()
	if err != nil {
		return nil // the client keeps its connection
	}
	if addr != old.Addr() && h.addr == "" {
		return c
	}
	if err := t.ask(ctx, c, leaderCheck, t.Timeout); err != nil && !errors.Is(err, errLeaderUnknown) {
		c.Close()
		return nil
	}
	return c
}

// errNoOtherMember says that the cluster names only nodes that the client has tried already.
var errNoOtherMember = errors.New("the cluster reports no other node")

// dialNamedMember dials the member that the cluster names. It asks the cluster again until there is one, or until
// dialling the hint has failed.
func (t *Transport) dialNamedMember(ctx context.Context, hintFailed <-chan struct{}, from string, h hint) *conn.Conn {
	findMember := func(ctx context.Context) (string, error) {
		if h.needsLeader {
			return t.members.Leader(ctx, from, h.addr)
		}
		addr, err := t.members.Resolve(ctx)
		if err == nil && (addr == "" || addr == from || addr == h.addr) {
			err = errNoOtherMember
		}
		return addr, err
	}
	again := time.NewTicker(t.GossipTimeout)
	defer again.Stop()
	for {
		askedAt := time.Now()
		if addr, err := findMember(ctx); err == nil {
			c, _, err := t.dialMember(ctx, addr, askedAt, findMember)
			if err != nil {
				return nil // the client keeps its connection
			}
			return t.dropNonLeader(ctx, c, h)
		}
		select {
		case <-hintFailed:
			return nil
		case <-ctx.Done():
			return nil
		case <-again.C:
			select { // the hint may have failed at the same time
			case <-hintFailed:
				return nil
			default:
			}
		}
	}
}
