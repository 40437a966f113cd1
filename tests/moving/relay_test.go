//go:build unix

package moving_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/messages"
)

// relay is the port through which the command reaches a node. It keeps its address when the node is started again, and it
// counts the requests, so that a test can strike in the middle of the work however fast the machine is.
type relay struct {
	node     *node
	protocol protocol
	addr     string
	traffic  atomic.Int64 // bytes towards the node. A large event counts as maxWeight
	trap     atomic.Pointer[trap]
	serving  atomic.Int64 // connections

	mu    sync.Mutex
	conns map[net.Conn]bool
}

const maxWeight = 4096

// trap holds back the first request after some traffic.
type trap struct {
	at       int64
	sprung   chan struct{} // the relay closes it
	released chan struct{} // the test closes it
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

func (f dialFunc) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return f(ctx, network, addr)
}

func (n *node) relay(p protocol, latency time.Duration) *relay {
	n.t.Helper()
	ctx := n.t.Context()
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	require.NoError(n.t, err)
	r := &relay{node: n, protocol: p, addr: l.Addr().String(), conns: make(map[net.Conn]bool)}
	dialer := faultnet.Distance{Inner: dialFunc(n.dialer(p)), RoundTrip: latency}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() { r.serve(ctx, client, dialer) })
		}
	})
	n.t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return r
}

func (r *relay) target() string { return r.protocol.target(adminLogin, r.addr) }

// setTrap sets a trap after some further traffic.
func (r *relay) setTrap(after int64) *trap {
	t := &trap{at: r.traffic.Load() + after, sprung: make(chan struct{}), released: make(chan struct{})}
	r.trap.Store(t)
	return t
}

func (r *relay) release(t *trap) {
	r.trap.Store(nil)
	close(t.released)
}

// cut ends the connections.
func (r *relay) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		_ = c.Close()
	}
	clear(r.conns)
}

func (r *relay) serve(ctx context.Context, client net.Conn, dialer faultnet.Dialer) {
	r.serving.Add(1)
	defer r.serving.Add(-1)
	defer func() { _ = client.Close() }()
	defer context.AfterFunc(ctx, func() { _ = client.Close() })()
	server, err := dialer.Dial(ctx, "tcp", "")
	if err != nil {
		return
	}
	r.mu.Lock()
	r.conns[client] = true
	r.mu.Unlock()
	var replies sync.WaitGroup
	defer replies.Wait()
	defer func() { _ = server.Close() }()
	replies.Go(func() {
		defer func() { _ = client.Close() }()
		if r.protocol == overTCP {
			passFrames(client, server)
		} else {
			_, _ = io.Copy(client, server)
		}
	})
	for buffer := make([]byte, 64<<10); ; {
		n, err := client.Read(buffer)
		if err != nil {
			return
		}
		if r.protocol == overGRPC { // TCP does not show unfinished messages
			r.node.awaitReplay()
		}
		traffic, rest := r.traffic.Add(int64(min(n, maxWeight))), buffer[:n]
		if t := r.trap.Load(); t != nil && traffic >= t.at && r.trap.CompareAndSwap(t, nil) {
			_, _ = server.Write(rest[:n/2]) // the strike comes in the middle of what the command has sent
			rest = rest[n/2:]
			close(t.sprung)
			select {
			case <-t.released:
			case <-ctx.Done():
			}
		}
		if _, err := server.Write(rest); err != nil {
			return
		}
	}
}

// A real cluster before 23.10 can keep the first events of an append when its leader fails. They are in $all, but not in
// their stream. The embedded cluster cannot do that, so a relay for TCP shows the events of cutRest in $all as events of
// cutStream.
const cutStream, cutRest = "cut_append_1", "cut_append_X"

func passFrames(client io.Writer, server io.Reader) {
	for {
		var length [4]byte
		if _, err := io.ReadFull(server, length[:]); err != nil {
			return
		}
		frame := append(length[:], make([]byte, binary.LittleEndian.Uint32(length[:]))...)
		if _, err := io.ReadFull(server, frame[4:]); err != nil {
			return
		}
		if strings.Contains(messages.Command(frame[4]).String(), "ReadAllEvents") {
			frame = bytes.ReplaceAll(frame, []byte(cutRest), []byte(cutStream))
		}
		if _, err := client.Write(frame); err != nil {
			return
		}
	}
}
