package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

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
	leader      *conn.Conn // the connection whose node has confirmed that it leads; nil in all other hints
}

// reportHint sends a hint to the supervisor if the error of a reply says something about the leader.
func (t *Transport) reportHint(err error) {
	var leader *leaderHint
	h := hint{needsLeader: t.Preference == cluster.Leader}
	switch {
	case errors.As(err, &leader):
		t.noteCluster()
		h = hint{addr: leader.tcp, needsLeader: true}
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

// moveToNode connects to another node: the one in the hint, or one that the cluster names. It makes the new connection
// the present one and returns it. The old connection stays open until its calls have their replies. If there is no
// better node, moveToNode returns nil.
func (t *Transport) moveToNode(ctx context.Context, old *conn.Conn, h hint) *conn.Conn {
	trying, cancel := context.WithCancel(ctx)
	defer cancel()
	t.Workers.Go(func() { // when the old connection ends, the supervisor must reconnect instead
		select {
		case <-old.Done():
			cancel()
		case <-trying.Done():
		}
	})
	if h.addr == old.Addr() {
		h.addr = ""
	}
	var next *conn.Conn
	if t.members != nil {
		next = t.dialHintOrMember(trying, old.Addr(), h)
	} else {
		next = t.dialHint(trying, old.Addr(), h)
	}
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

// dialHint dials the address in the hint. If that fails, it dials the address that the resolver returns.
func (t *Transport) dialHint(ctx context.Context, from string, h hint) *conn.Conn {
	if h.addr != "" {
		if c, err := t.dialAdvertised(ctx, h.addr); err == nil {
			return c
		}
	}
	addr, err := t.resolve(ctx)
	if err != nil || addr == from || addr == h.addr {
		return nil
	}
	c, _ := t.dialAddr(ctx, addr, t.Dial) // on an error, the client keeps its connection
	return c
}

// dialHintOrMember dials the address in the hint and, at the same time, the member that the cluster names. It returns
// the first connection. Neither source is reliable alone. A node may name a leader that has died a second ago, or one
// that is suspended. Gossip may also be outdated.
func (t *Transport) dialHintOrMember(ctx context.Context, from string, h hint) *conn.Conn {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	dialled := make(chan *conn.Conn, 2) // each goroutine sends one connection, or nil
	hintDone := make(chan struct{})     // closed when the address in the hint was dialled
	go func() {
		var c *conn.Conn
		if h.addr != "" {
			var err error
			if c, err = t.dialAdvertised(ctx, h.addr); err == nil {
				c = t.dropNonLeader(ctx, c, h)
			} else if ctx.Err() == nil {
				t.reportFailure(h.addr, false)
			}
		}
		close(hintDone)
		dialled <- c
	}()
	go func() { dialled <- t.dialNamedMember(ctx, hintDone, from, h) }()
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

// errNoOtherMember says that the cluster names only nodes that the client has tried already.
var errNoOtherMember = errors.New("the cluster names no other member")

// dialNamedMember dials the member that the cluster names. It asks the cluster again until there is one, or until
// dialling the hint has ended.
func (t *Transport) dialNamedMember(ctx context.Context, hintDone <-chan struct{}, from string, h hint) *conn.Conn {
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
	again := time.NewTicker(t.GossipTimeout) // each request to the cluster has ended by then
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
		case <-hintDone:
			return nil
		case <-ctx.Done():
			return nil
		case <-again.C:
			select { // the hint may have ended at the same time
			case <-hintDone:
				return nil
			default:
			}
		}
	}
}
