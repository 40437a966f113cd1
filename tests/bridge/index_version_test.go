package bridge_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/subscription"
)

func asksForAnIndex(o *rpcpb.ReadRequest_Options) bool {
	return slices.ContainsFunc(o.GetFilter().GetStreams().GetPrefixes(), func(p string) bool { return p != "a-" })
}

// An index is read only on nodes from 26.1 on, and the bridge checks that for each request.
func TestAnIndexIsNotReadOnANodeThatSkipsEntries(t *testing.T) {
	t.Parallel()
	const reason = "before 26.1, whose indexes skip events"
	for _, version := range []string{"25.1.0", "26.0.3"} {
		synctest.Test(t, func(t *testing.T) {
			var asked atomic.Bool
			n := startScripted(t, version, script{"Read": func(c scriptedCall) *rpc.Status {
				if asksForAnIndex(c.readOptions()) {
					asked.Store(true)
				}
				return nil
			}})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c, foreign := connect(t, n, scriptedTarget), newPeer(t, n.Dial, scriptedAddr)
			_, err := c.ReadPage(t.Context(), es.AllStreams, es.Start, 1, es.Category("a"))
			require.NoError(t, err)
			for _, name := range []string{"$idx-ce-a", "$idx-user-a"} {
				where := es.StreamPrefix(name)
				_, forward := c.ReadPage(t.Context(), es.AllStreams, es.Start, 1, where)
				_, backward := c.LastEvent(t.Context(), es.AllStreams, where)
				_, live := subscription.Open(ctx, c, subscription.Config{Stream: es.AllStreams, From: es.End, Where: where})
				for _, err := range []error{forward, backward, live} {
					require.ErrorIs(t, err, errors.ErrUnsupported)
					require.ErrorContains(t, err, reason)
				}

				filter := &pb.Filter{Type: pb.Filter_Prefix.Enum(), Data: []string{name}}
				foreign.send(1, messages.Of(messages.FilteredReadAllEventsForward, &pb.FilteredReadAllEvents{MaxCount: proto.Int32(1), Filter: filter}))
				page := messages.AllPage{Filtered: true}
				require.NoError(t, page.Decode(foreign.next(messages.FilteredReadAllEventsForwardCompleted).Body))
				require.Contains(t, page.Error, reason)
				foreign.send(2, messages.Of(messages.FilteredSubscribeToStream, &pb.FilteredSubscribeToStream{Filter: filter}))
				var dropped pb.SubscriptionDropped
				require.NoError(t, proto.Unmarshal(foreign.next(messages.SubscriptionDropped).Body, &dropped))
				require.Equal(t, pb.SubscriptionDropped_NotFound, dropped.GetReason())
			}
			require.False(t, asked.Load())
		})
	}
}

// downgradedNode has the events 0 to 19 of the stream a-1. It runs 26.1 until a read of its index reaches the event 10. It then
// drops the connection and runs 26.0, whose index skips to the last event.
func downgradedNode() script {
	var isOld atomic.Bool
	return script{
		"GetSupportedMethods": func(c scriptedCall) *rpc.Status {
			c.send(&rpcpb.Features{Version: map[bool]string{false: "26.1.0", true: "26.0.3"}[isOld.Load()]})
			return nil
		},
		"Read": func(c scriptedCall) *rpc.Status {
			o := c.readOptions()
			for n, left := uint64(0), o.GetCount(); n < 20 && left > 0; n++ {
				reply := event(n, "")
				reply.GetEvent().GetEvent().Stream = &rpcpb.StreamName{Name: []byte("a-1")}
				switch {
				case 100*(n+1) < o.GetAll().GetPosition().GetPrepare():
				case n < 19 && o.GetBackward():
				case n < 19 && asksForAnIndex(o) && isOld.Load():
				case n == 10 && asksForAnIndex(o):
					synctest.Wait() // for the reader to take the earlier events
					isOld.Store(true)
					_ = c.Context().Value(socketKey{}).(net.Conn).Close()
					return nil
				default:
					c.send(reply)
					left--
				}
			}
			return nil
		},
	}
}

func TestAReadOfAnIndexEndsOnAnOlderNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startScripted(t, "", downgradedNode()), scriptedTarget)
		var count int64
		var failure error
		for e, err := range c.ReadAll(t.Context(), es.Start, es.StreamPrefix("$idx-ce-a"), es.PageSize(5)) {
			if err != nil {
				failure = err
				break
			}
			require.Equal(t, count, e.Event.Number)
			count++
		}
		require.ErrorIs(t, failure, errors.ErrUnsupported)
		require.EqualValues(t, 10, count)
	})
}

// A filter uses an index only if it names one. An index can hide events after a scavenge, and the client cannot always notice
// that.
func TestACategoryUsesNoIndex(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Bool
		c := connect(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			if asksForAnIndex(c.readOptions()) {
				asked.Store(true)
			}
			return nil
		}}), scriptedTarget)
		for _, err := range c.ReadAll(t.Context(), es.Start, es.Category("a")) {
			require.NoError(t, err)
		}
		require.False(t, asked.Load())
	})
}
