package bridge_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// The log of a slowNode has so many events, and the node needs scanTime to compare each with a filter.
const (
	slowEvents = 900_000
	scanTime   = 6 * time.Microsecond
)

// slowNode has a log in which only the events of the stream "a" match a filter. Those are the first one and, if lastMatches is
// true, the last one. Like a real node, it sends nothing while a read searches, and checkpoints while a subscription does.
func slowNode(lastMatches bool) script {
	isMatch := func(n uint64) bool { return n == 0 || lastMatches && n == slowEvents-1 }
	eventAt := func(n uint64) *rpcpb.ReadReply {
		reply := event(n, "")
		if !isMatch(n) {
			reply.GetEvent().GetEvent().Stream.Name = []byte("other")
		}
		return reply
	}
	return script{"Read": func(c scriptedCall) *rpc.Status {
		o := c.readOptions()
		before, left := min(max(o.GetAll().GetPosition().GetCommit(), 1)-1, 100*slowEvents)/100, o.GetCount()
		switch {
		case o.GetAll().GetEnd() != nil && o.GetSubscribe() != nil:
			end := &rpcpb.Position{Commit: 100 * slowEvents, Prepare: 100 * slowEvents}
			c.send(confirmation, caughtUp(&rpcpb.ReadReply_CaughtUp{Position: end}))
			<-c.Context().Done()
			return nil
		case o.GetAll().GetEnd() != nil:
			before = slowEvents
		case o.GetSubscribe() != nil:
			c.send(confirmation)
			left = slowEvents
			before = o.GetAll().GetPosition().GetCommit() / 100 // it begins after the event
		}
		if o.GetBackward() {
			for n := before; n > 0 && left > 0; n, left = n-1, left-1 {
				c.send(eventAt(n - 1))
			}
			return nil
		}
		for n := before; n < slowEvents && left > 0 && c.Context().Err() == nil; n++ {
			if o.GetFilter() == nil || isMatch(n) {
				c.send(eventAt(n))
				left--
			}
			if n%1024 == 1023 {
				time.Sleep(1024 * scanTime)
			}
			if n%1024 == 1023 && o.GetSubscribe() != nil {
				at := 100 * (n + 1)
				c.send(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_Checkpoint_{Checkpoint: &rpcpb.ReadReply_Checkpoint{Commit: at, Prepare: at}}})
			}
		}
		if o.GetSubscribe() != nil {
			c.send(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{}})
			<-c.Context().Done()
		}
		return nil
	}}
}

var afterFirst = es.AfterPosition(es.Position{Commit: 100, Prepare: 100})

// callsUntilSuccess returns how many calls with a deadline are needed, or 21 if 20 are not enough.
func callsUntilSuccess(t *testing.T, deadline time.Duration, call func(context.Context) error) int {
	t.Helper()
	for n := 1; n <= 20; n++ {
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		err := call(ctx)
		cancel()
		if err == nil {
			return n
		}
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}
	return 21
}

func TestShortCallsGetThroughALongSearch(t *testing.T) {
	t.Parallel()
	for name, probe := range map[string]func(*listener.Listener, context.Context) error{
		"CatchUp": (*listener.Listener).CatchUp,
		"Check":   func(l *listener.Listener, ctx context.Context) error { return l.Check(ctx, 0) },
	} {
		for _, deadline := range []time.Duration{time.Second, 2 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				c := connect(t, startScripted(t, "26.1.0", slowNode(false)), scriptedTarget)
				cfg := listener.Config{Stream: es.AllStreams, Where: es.StreamPrefix("a"), From: afterFirst}
				l, err := listener.New(c, cfg, func(context.Context, es.ResolvedEvent) error { return nil })
				require.NoError(t, err)
				calls := callsUntilSuccess(t, deadline, func(ctx context.Context) error { return probe(l, ctx) })
				require.Greater(t, calls, 1)
				require.LessOrEqual(t, calls, 12, "%s within %v", name, deadline)
			})
		}
	}
}

func TestShortCallsOfRecvGetThroughALongSearch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startScripted(t, "26.1.0", slowNode(true)), scriptedTarget)
		sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: es.AllStreams, Where: es.StreamPrefix("a"), From: afterFirst})
		require.NoError(t, err)
		defer func() { require.NoError(t, sub.Close()) }()
		require.LessOrEqual(t, callsUntilSuccess(t, time.Second, func(ctx context.Context) error {
			_, err := sub.Recv(ctx)
			return err
		}), 12)
	})
}

func TestReadEventFindsADistantMatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startScripted(t, "26.1.0", slowNode(true)), scriptedTarget)
		e, err := c.ReadEvent(t.Context(), es.AllStreams, afterFirst, es.StreamPrefix("a"))
		require.NoError(t, err)
		require.EqualValues(t, slowEvents-1, e.Event.Number)
	})
}
