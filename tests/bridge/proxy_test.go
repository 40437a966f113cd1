package bridge_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// The names of calls at a proxy.
const (
	callRead  = "Streams/Read"
	callBatch = "Streams/BatchAppend"
	callGroup = "PersistentSubscriptions/Read"
)

// refuse makes the proxy reply with a status to the next n calls.
func refuse(p *grpcproxy.Proxy, status int, n int64) {
	calls := new(atomic.Int64)
	p.OnCall(func(c *grpcproxy.Call) {
		if calls.Add(1) <= n {
			c.End(status)
		}
	})
}

// openCalls returns the open calls of a method, after everything has happened that can.
func openCalls(p *grpcproxy.Proxy, method string) (all []*grpcproxy.Call) {
	synctest.Wait()
	for _, c := range p.Calls() {
		if c.Method == method {
			all = append(all, c)
		}
	}
	return all
}

func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// operations has one operation for each way in which the bridge handles a failure. They need the stream a and its group g.
var operations = map[string]func(context.Context, *es.Client) error{
	"read": func(ctx context.Context, c *es.Client) error {
		_, err := c.LastEvent(ctx, "a")
		return err
	},
	"append": func(ctx context.Context, c *es.Client) error {
		_, err := c.Append(ctx, "a", es.Any, events(1, 1))
		return err
	},
	"append to several": func(ctx context.Context, c *es.Client) error {
		_, err := c.AppendStreams(ctx, []es.StreamAppend{part("a", es.Any, 1)})
		return err
	},
	"delete": func(ctx context.Context, c *es.Client) error {
		_, err := c.Delete(ctx, "a", es.Any)
		return err
	},
	"create a group": func(ctx context.Context, c *es.Client) error {
		return persistent.Create(ctx, c, "a", "new", persistent.DefaultSettings())
	},
	"subscribe": func(ctx context.Context, c *es.Client) error {
		s, err := subscription.Open(ctx, c, subscription.Config{Stream: "a"})
		if err == nil {
			err = s.Close()
		}
		return err
	},
	"join": func(ctx context.Context, c *es.Client) error {
		s, err := persistent.Join(ctx, c, persistent.Config{Stream: "a", Group: "g"})
		if err == nil {
			err = s.Close() //nolint:contextcheck // Close takes no context
		}
		return err
	},
}

var changes = []string{"append", "append to several", "delete", "create a group"}

// forOperations runs a test for each operation. The client must keep its connection and another subscription.
func forOperations(t *testing.T, test func(t *testing.T, p *grpcproxy.Proxy, do func() error)) {
	t.Helper()
	for name, do := range operations {
		t.Run(name, func(t *testing.T) {
			on261(t, func(t *testing.T, w *world) {
				write(t, w.tcp, "a", 1)
				require.NoError(t, persistent.Create(t.Context(), w.tcp, "a", "g", persistent.DefaultSettings()))
				p := w.proxy(t, grpcproxy.Limits{})
				c := behind(t, p)
				_ = follow(t, c, subscription.Config{Stream: "other"})
				other := openCalls(p, callRead)
				test(t, p, func() error { return do(within(t, time.Minute), c) })
				require.Equal(t, other, openCalls(p, callRead))
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}

func TestAPermanentRejectionEndsOnlyItsCall(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]error{
		http.StatusBadRequest: nil, http.StatusUnauthorized: es.ErrNotAuthenticated, http.StatusForbidden: es.ErrAccessDenied,
		http.StatusNotFound: nil, http.StatusRequestEntityTooLarge: es.ErrTooLarge, http.StatusRequestHeaderFieldsTooLarge: nil,
	} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			if want == nil && status != http.StatusBadRequest { // they have the same kind
				testenv.FullLaneOnly(t)
			}
			forOperations(t, func(t *testing.T, p *grpcproxy.Proxy, do func() error) {
				// If a request's body arrives after its rejection, the proxy resets the call, and the bridge probes the
				// node. A refused probe would make the next call wait, which TestARejectedProbeDoesNotVerifyTheNode
				// covers.
				p.OnCall(func(c *grpcproxy.Call) {
					if c.Method != callGossip && c.Method != callFeatures {
						c.End(status)
					}
				})
				begun, err := time.Now(), do()
				if want != nil {
					require.ErrorIs(t, err, want)
				}
				require.ErrorContains(t, err, fmt.Sprint("HTTP status ", status))
				require.False(t, es.MaybeApplied(err), err)
				require.Zero(t, time.Since(begun), "the client must not wait for another attempt")
			})
		})
	}
}

func TestARateLimitDelaysOnlyItsCall(t *testing.T) {
	t.Parallel()
	forOperations(t, func(t *testing.T, p *grpcproxy.Proxy, do func() error) {
		refuse(p, http.StatusTooManyRequests, 3)
		begun := time.Now()
		require.NoError(t, do())
		require.Positive(t, time.Since(begun))
	})
}

func TestAnInterruptedCallIsRepeated(t *testing.T) {
	t.Parallel()
	statuses := []int{http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}
	for _, status := range testenv.ByLane(statuses[:1], statuses) {
		forOperations(t, func(t *testing.T, p *grpcproxy.Proxy, do func() error) {
			refuse(p, status, 1)
			begun, err := time.Now(), do()
			require.Less(t, time.Since(begun), time.Second)
			if err != nil { // a second attempt of some changes would have another result
				require.True(t, es.MaybeApplied(err), err)
				require.ErrorContains(t, err, fmt.Sprint("HTTP status ", status))
				require.NoError(t, do())
			}
		})
	}
}

func TestAChangeMayBeAppliedAfterTheStatus500(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "a", 1)
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p, es.WithMaxAttempts(1))
		for _, name := range changes {
			p.OnCall(func(c *grpcproxy.Call) {
				if c.Method != callGossip && c.Method != callFeatures && c.Method != callRead {
					c.End(http.StatusInternalServerError)
				}
			})
			err := operations[name](t.Context(), c)
			require.ErrorContains(t, err, "HTTP status 500")
			require.True(t, es.MaybeApplied(err), err)
		}
	})
}

// refusingConn turns each reset that the client gets into REFUSED_STREAM.
type refusingConn struct {
	net.Conn
	frame []byte // what the client has not read of the last frame
}

func (c *refusingConn) Read(b []byte) (int, error) {
	if len(c.frame) == 0 {
		head := make([]byte, 9)
		if _, err := io.ReadFull(c.Conn, head); err != nil {
			return 0, err
		}
		c.frame = slices.Concat(head, make([]byte, binary.BigEndian.Uint32(head)>>8))
		if _, err := io.ReadFull(c.Conn, c.frame[9:]); err != nil {
			return 0, err
		}
		if head[3] == 0x3 {
			c.frame[12] = 0x7
		}
	}
	n := copy(b, c.frame)
	c.frame = c.frame[n:]
	return n, nil
}

// REFUSED_STREAM should mean that the request was not processed. HAProxy sends it for each call that has had no reply yet.
func TestARefusedStreamMayBeApplied(t *testing.T) {
	t.Parallel()
	for _, name := range changes {
		synctest.Test(t, func(t *testing.T) {
			reset := func(scriptedCall) *rpc.Status { panic(http.ErrAbortHandler) }
			n := startScripted(t, "26.1.0", script{
				"BatchAppend": reset, "AppendRecords": reset, "Delete": reset, "Create": reset,
				"Read": func(c scriptedCall) *rpc.Status {
					c.send(event(0, ""), lastNumber(0))
					return nil
				},
			})
			c := connect(t, n, scriptedTarget, es.WithMaxAttempts(1), es.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
				nc, err := n.Dial(ctx, network, addr)
				return &refusingConn{Conn: nc}, err
			}))
			err := operations[name](t.Context(), c)
			require.ErrorContains(t, err, "REFUSED_STREAM", name)
			require.True(t, es.MaybeApplied(err), err)
		})
	}
}

// proxyToADeletedStream returns a proxy to a server of 23.10, which needs further calls to tell that the stream "a" had an event.
func proxyToADeletedStream(t *testing.T) *grpcproxy.Proxy {
	t.Helper()
	dialect := server.Dialect2310()
	dialect.TLS = false
	w := newWorld(t, dialect)
	write(t, w.tcp, "a", 1)
	_, err := w.tcp.Delete(t.Context(), "a", es.Any)
	require.NoError(t, err)
	return w.proxy(t, grpcproxy.Limits{})
}

func TestADenialOfAProxyMakesNoDeletedStreamLookNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := proxyToADeletedStream(t)
		c := behind(t, p)
		var calls atomic.Int64
		p.OnCall(func(c *grpcproxy.Call) {
			if calls.Add(1) > 1 { // those that ask for the last number
				c.End(http.StatusForbidden)
			}
		})
		_, err := c.ReadPage(t.Context(), "a", es.Start, 1)
		require.ErrorIs(t, err, es.ErrAccessDenied)
	})
}

func TestConnectWaitsForABusyProxy(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		refuse(p, http.StatusTooManyRequests, 2)
		write(t, behind(t, p), "a", 1)
		refuse(p, http.StatusForbidden, 1)
		_, err := es.Connect(t.Context(), scriptedTarget, es.WithDialer(p.Dial))
		require.ErrorIs(t, err, es.ErrAccessDenied)
	})
}

// Envoy ends a call with a gRPC status instead of an HTTP status.
func TestAGRPCStatusOfAProxyIsAnInterruption(t *testing.T) {
	t.Parallel()
	for _, code := range []rpc.Code{rpc.Unavailable, rpc.DeadlineExceeded, rpc.Canceled, rpc.Internal} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			c := connect(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
				if c.readOptions().GetSubscribe() == nil {
					c.send(event(0, ""), lastNumber(0))
					return nil
				}
				calls.Add(1)
				c.send(confirmation, caughtUp(&rpcpb.ReadReply_CaughtUp{Number: new(int64)}))
				select {
				case <-time.After(15 * time.Second):
				case <-c.Context().Done():
				}
				return rpc.NewStatus(code, "upstream request timeout")
			}}), scriptedTarget)
			f := follow(t, c, subscription.Config{Stream: "a", From: es.End})
			time.Sleep(50 * time.Second)
			require.EqualValues(t, 4, calls.Load())
			require.Empty(t, f.take())
		})
	}
}

func TestAfterAGoAwayAllWorkMovesToANewConnection(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		f, worker := follow(t, c, subscription.Config{Stream: "a"}), join(t, c, "a")
		write(t, c, "a", 1)
		held, old := receive(t, worker), openCalls(p, callBatch)[0]
		sent := old.Received()
		p.Reload()
		synctest.Wait()
		write(t, c, "b", 1)
		require.Equal(t, sent, old.Received(), "the append has used the old call")

		time.Sleep(2 * time.Minute)
		require.Equal(t, 2, p.Connections(), "a worker keeps its call while it has a message")
		require.NoError(t, held.Ack(t.Context()))
		time.Sleep(2 * time.Second)
		require.Equal(t, 1, p.Connections())
		write(t, c, "a", 1)
		require.EqualValues(t, 1, receive(t, worker).Event.Number)
		require.Equal(t, []string{"0@a", "1@a"}, f.take())
		require.Zero(t, c.Stats().Reconnects)
	})
}

// nginx sends GOAWAY after 1,000 calls. Those that begin at that moment are not sent, so the client can repeat them.
func TestNoChangeFailsBecauseOfAGoAway(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		c := behind(t, w.proxy(t, grpcproxy.Limits{Calls: 10}))
		var callers sync.WaitGroup
		for n := range 8 {
			callers.Go(func() {
				for i := range testenv.ByLane(8, 20) {
					assert.NoError(t, persistent.Create(t.Context(), c, "a", fmt.Sprint(n, "-", i), persistent.DefaultSettings()))
				}
			})
		}
		callers.Wait()
		require.Zero(t, c.Stats().Reconnects)
	})
}

func TestANodeIsLostBehindAProxy(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p, es.WithHeartbeat(10*time.Second, 10*time.Second))
		p.Route("nowhere:1")
		time.Sleep(19 * time.Second) // the node is back just in time
		p.Route(hostOf(w.server.HTTPURL()))
		time.Sleep(time.Second)
		require.Zero(t, c.Stats().Reconnects)
		p.Route("nowhere:1")
		time.Sleep(21 * time.Second)
		p.Route(hostOf(w.server.HTTPURL()))
		write(t, c, "a", 1)
		require.EqualValues(t, 1, c.Stats().Reconnects)
	})
}

// The client checks its checkpoints and caches only after a new connection.
func TestARestoredServerBehindAProxyIsANewConnection(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		f := follow(t, c, subscription.Config{Stream: "a"})
		write(t, c, "a", 2)
		require.Len(t, f.take(), 2)
		p.Route(w.startAnother(t))
		require.NoError(t, w.server.Close())
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 1, c.Stats().Reconnects)
		require.Contains(t, f.take(), subscription.NoticeBeyond.String())
	})
}
