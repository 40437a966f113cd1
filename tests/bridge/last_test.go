package bridge_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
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

			pager := c.Pager(stream, 0)
			page, err = pager.Read(t.Context(), es.Start)
			pager.Close()
			require.ErrorIs(t, err, es.ErrStreamNotFound)
			require.Equal(t, last, page.Last)
		}
	})
}

// The user may not read metadata, so the client asks with an append. Its refusal counts an event that reads still lack.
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
