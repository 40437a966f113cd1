package bridge_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// ownCall is the size of an event that does not share its call with another one.
const ownCall = 270_000

// The read loop of the bridge never waits for one call.
func TestReadsPassTheAppendsBehindASilentCall(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		write(t, c, "a", 1)
		openCalls(p, callBatch)[0].Silence()
		var all []*es.PendingWrite
		for i := range 12 {
			all = append(all, c.AppendAsync(t.Context(), "a", es.ExpectedVersion(i), events(1, ownCall)))
			all = append(all, c.AppendAsync(t.Context(), fmt.Sprint("b", i), es.NoStream, events(1, ownCall)))
		}
		synctest.Wait()
		begun := time.Now()
		_, err := c.LastEvent(t.Context(), "other")
		require.ErrorIs(t, err, es.ErrStreamNotFound)
		require.Zero(t, time.Since(begun))
		for _, pending := range all {
			_, err := pending.Wait(t.Context())
			require.NoError(t, err)
		}
		require.Zero(t, c.Stats().Reconnects)
	})
}

func TestAnAppendThatWaitsInTheBridgeIsNotRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var appends atomic.Int64
		c := connect(t, startScripted(t, "26.1.0", script{"BatchAppend": func(c scriptedCall) *rpc.Status {
			for m := new(rpcpb.BatchRequest); c.receive(m); {
				appends.Add(1)
				time.Sleep(1100 * time.Millisecond)
				c.send(written(m))
			}
			return nil
		}}), scriptedTarget)
		var all []*es.PendingWrite
		for i := range 20 {
			all = append(all, c.AppendAsync(t.Context(), fmt.Sprint("s", i), es.NoStream, events(1, ownCall)))
		}
		for _, pending := range all {
			_, err := pending.Wait(t.Context())
			require.NoError(t, err)
		}
		require.LessOrEqual(t, appends.Load(), int64(21), "only the one that is under way at the first timeout may be repeated")
	})
}

func TestAppendsThatWaitInTheBridgeAreLimited(t *testing.T) {
	testenv.FullLaneOnly(t)
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "26.1.0", script{"BatchAppend": func(c scriptedCall) *rpc.Status {
			<-c.Context().Done()
			return nil
		}}).Dial, scriptedAddr)
		large := &messages.Append{Stream: "a", Events: []messages.NewEvent{{ID: uuid.New(), Type: "t", Data: make([]byte, 8<<20)}}}
		frame, err := messages.AppendFrame(nil, messages.ID{}, nil, large)
		for sent := 0; err == nil; sent++ {
			require.Less(t, sent, 20)
			_, err = p.nc.Write(frame)
		}
		require.ErrorContains(t, err, "too many appends")
	})
}

func TestAGroupThatReadsNoAnswersBlocksNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			if strings.Contains(c.URL.Path, "Persistent") {
				c.send(confirmation)
				<-c.Context().Done()
			}
			return nil
		}}).Dial, scriptedAddr)
		p.send(1, messages.Of(messages.ConnectToPersistentSubscription, &pb.ConnectToPersistentSubscription{}))
		p.next(messages.PersistentSubscriptionConfirmation)
		begun := time.Now()
		nack := &messages.PersistentNak{IDs: make([]uuid.UUID, 1), Message: strings.Repeat("x", 8<<10)}
		for range 4500 {
			p.send(1, nack)
		}
		p.next(messages.SubscriptionDropped)
		require.Zero(t, time.Since(begun))
	})
}
