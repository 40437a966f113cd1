package bridge_test

import (
	"context"
	"encoding/binary"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
)

func TestOnlyReadsThatReturnTheLastNumberAskForIt(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		write(t, w.tcp, "deleted", 3)
		_, err := w.tcp.Delete(t.Context(), "deleted", es.Any)
		require.NoError(t, err)
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		var calls atomic.Int64
		p.OnCall(func(*grpcproxy.Call) { calls.Add(1) })
		for stream, last := range map[string]int64{"missing": -1, "deleted": 2} {
			calls.Store(0)
			var failure error
			for _, err := range c.ReadStream(t.Context(), stream, es.Start) {
				failure = err
			}
			require.ErrorIs(t, failure, es.ErrStreamNotFound)
			require.EqualValues(t, 1, calls.Load())

			page, err := c.ReadPage(t.Context(), stream, es.Start, 1)
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.Equal(t, last, page.Last)

			pager := private.NewPager(c, stream, 0)
			page, err = pager.Read(t.Context(), es.Start)
			pager.Close()
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.Equal(t, last, page.Last)
		}
	})
}

// Envoy closes a connection on which a client resets more than 33 calls a second.
func TestAStreamThatNeverExistedCostsTwoCallsAndNoReset(t *testing.T) {
	t.Parallel()
	onServers(t, func(t *testing.T, w *world) {
		var sent sentFrames
		c := connect(t, nil, grpcTarget(w.server.HTTPURL()), es.WithDialer(sent.dialer(w.network.Dial)))
		synctest.Wait()
		before := sent.count(frameHeaders)
		for i := range 10 {
			page, err := c.ReadPage(t.Context(), "größe-"+strconv.Itoa(i), es.Start, 10)
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.EqualValues(t, -1, page.Last)
		}
		synctest.Wait()
		require.Equal(t, 20, sent.count(frameHeaders)-before)
		require.Zero(t, sent.count(frameReset))
	})
}

// A node logs each denial.
func TestMetadataIsNotAskedForAgainAfterADenial(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var denials atomic.Int32
		c := connect(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			switch options := c.readOptions(); {
			case strings.HasPrefix(string(options.GetStream().GetName().GetName()), "$$"):
				denials.Add(1)
				return accessDenied
			case options.GetSubscribe() != nil:
				c.send(confirmation, &rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{CaughtUp: &rpcpb.ReadReply_CaughtUp{Number: proto.Int64(2)}}})
			default:
				c.send(notFound)
			}
			return nil
		}}), scriptedTarget)
		for _, read := range []struct {
			stream  string
			denials int32
		}{{"$system", 0}, {"a", 1}, {"b", 1}} {
			page, err := c.ReadPage(t.Context(), read.stream, es.Start, 10)
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.EqualValues(t, 2, page.Last)
			require.Equal(t, read.denials, denials.Load(), read.stream)
		}
	})
}

const frameHeaders, frameReset = 0x1, 0x3

// sentFrames records what a client writes to its only connection.
type sentFrames struct {
	net.Conn
	mu      sync.Mutex
	written []byte
}

func (s *sentFrames) dialer(dial grpcproxy.Dialer) grpcproxy.Dialer {
	return func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
		s.Conn, err = dial(ctx, network, addr)
		return s, err
	}
}

func (s *sentFrames) Write(b []byte) (int, error) {
	s.mu.Lock()
	s.written = append(s.written, b...)
	s.mu.Unlock()
	return s.Conn.Write(b)
}

// count returns the number of HTTP/2 frames of a kind.
func (s *sentFrames) count(kind byte) (n int) {
	const preface, head = 24, 9
	s.mu.Lock()
	defer s.mu.Unlock()
	for rest := s.written[preface:]; len(rest) > 0; rest = rest[head+binary.BigEndian.Uint32(rest)>>8:] {
		if rest[3] == kind {
			n++
		}
	}
	return n
}

// The user may not read metadata, so the client asks with an append. Its rejection counts an event that reads still
// lack.
func TestAnEventThatIsBeingCommittedDoesNotLookDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var appends atomic.Int32
		c := connect(t, startScripted(t, "23.10.8", script{
			"Read": func(c scriptedCall) *rpc.Status {
				switch {
				case string(c.readOptions().GetStream().GetName().GetName()) == "$$a":
					return accessDenied
				case appends.Load() < 2: // the second append waits for the commit
					c.send(notFound)
				default:
					c.send(event(0, ""), lastNumber(0))
				}
				return nil
			},
			"Append": func(c scriptedCall) *rpc.Status {
				reply := &rpcpb.WriteReply{Result: &rpcpb.WriteReply_Written{Written: new(rpcpb.Written)}}
				isFirst := appends.Add(1) == 1
				if isFirst {
					conflict := &rpcpb.WriteReply_Conflict{Current: &rpcpb.WriteReply_Conflict_CurrentNumber{CurrentNumber: 0}}
					reply.Result = &rpcpb.WriteReply_Conflict_{Conflict: conflict}
				}
				c.send(reply)
				return nil
			},
		}), scriptedTarget)
		page, err := c.ReadPage(t.Context(), "a", es.Start, 10)
		require.NoError(t, err)
		require.Len(t, page.Events, 1)
	})
}
