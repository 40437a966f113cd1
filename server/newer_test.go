package server

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// These tests are for what versions from 20.6 on do differently. The recordings in testdata/captures/newer have the
// rest.

// together sends writes of one event each with the expected versions 0, 1, 2 and so on, and returns the results.
func (p *peer) together(stream string, n int, credentials ...string) (results []messages.OperationResult) {
	p.t.Helper()
	var sent []byte
	ids := make([]messages.ID, n)
	for i := range ids {
		ids[i] = p.id()
		m := &messages.Append{Stream: stream, Expected: int64(i) - 1, Events: events(string(rune('a' + i)))}
		sent = append(sent, frame(p.t, ids[i], m, credentials...)...)
	}
	p.write(sent)
	for _, id := range ids {
		var m messages.AppendCompleted
		require.NoError(p.t, m.Decode(p.reply(id).body))
		results = append(results, m.Result)
	}
	return results
}

// TestWritesAreReordered checks that of two writes that are in flight together the later one is processed first, but
// not those of administrators and those in older dialects. A single write waits a millisecond for another one.
func TestWritesAreReordered(t *testing.T) {
	const success, wrong = messages.Success, messages.WrongExpectedVersion
	for _, g := range []core.Generation{core.Generation50, core.Generation20, core.Generation2310} {
		synctest.Test(t, func(t *testing.T) {
			p := speaking(t, of(g)).peer(t)
			kept := []messages.OperationResult{success, success, success, success, success}
			require.Equal(t, kept, p.together("admins", 5, admin...))
			if g == core.Generation50 {
				require.Equal(t, kept, p.together("s", 5))
				return
			}
			require.Equal(t, []messages.OperationResult{success, wrong, wrong, wrong, wrong}, p.together("s", 5))
			startedAt := time.Now()
			p.appended("s", 0, "z")
			require.Equal(t, time.Millisecond, time.Since(startedAt))
			p.appended("s", 1, "y")
			require.Equal(t, 2*time.Millisecond, time.Since(startedAt))
		})
	}
}

// From 20.6 on a commit overtakes a write of its transaction that is in flight, even for an administrator.
func TestACommitOvertakesAWrite(t *testing.T) {
	for g, last := range map[core.Generation]int64{core.Generation50: 1, core.Generation20: 0} {
		synctest.Test(t, func(t *testing.T) {
			p := speaking(t, of(g)).peer(t)
			id := p.start("s", core.ExpectNoStream)
			p.addTo(id, "a")
			write := messages.Of(messages.TransactionWrite, &pb.TransactionWrite{TransactionId: &id, Events: []*pb.NewEvent{{
				EventId: messages.AppendGUID(nil, events("b")[0].ID), EventType: new("t"), Data: []byte("b"),
			}}})
			commit := messages.Of(messages.TransactionCommit, &pb.TransactionCommit{TransactionId: &id})
			p.write(append(frame(t, p.id(), write, admin...), frame(t, p.id(), commit, admin...)...))
			p.next()
			p.next()
			require.Equal(t, last, p.forward("s", 0, 10).last)
		})
	}
}

// From 20.6 to 23.10 only the data count for the limit of an event, but the whole record must fit into 16 MiB.
func TestTheSizeOfEvents(t *testing.T) {
	zeros := make([]byte, maxEventSize+1)
	for _, g := range []core.Generation{core.Generation50, core.Generation20, core.Generation2310, core.Generation261} {
		fits := func(data, metadata int) bool {
			e := events("a")
			e[0].Type, e[0].Data, e[0].Metadata = "t", zeros[:data], zeros[:metadata]
			return (&core.Rules{Generation: g}).ValidEvents(e)
		}
		require.True(t, fits(maxEventSize-3, 1))
		require.Equal(t, g == core.Generation20 || g == core.Generation2310, fits(maxEventSize, 9998))
		require.False(t, fits(maxEventSize, 9999))
		require.False(t, fits(maxEventSize+1, 0))
	}
}

// TestTheLastWriteOfAConnection checks that a write is stored even if the client closes the connection while the write
// waits for another one.
func TestTheLastWriteOfAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := speaking(t, of(core.Generation20))
		p := n.peer(t)
		p.send(&messages.Append{Stream: "s", Expected: core.ExpectNoStream, Events: events("a")})
		require.NoError(t, p.conn.Close())
		synctest.Wait()
		require.Equal(t, []int64{0}, n.peer(t).forward("s", 0, 1).numbers)
	})
}

// TestPermissionsComeBeforeTheState checks that a server that is shutting down rejects a request without a permission
// as usual.
func TestPermissionsComeBeforeTheState(t *testing.T) {
	text := proto.String
	requests := map[string]messages.Request{
		"write":       &messages.Append{Stream: "$s", Expected: core.ExpectAny, Events: events("a")},
		"delete":      messages.Of(messages.DeleteStream, &pb.DeleteStream{EventStreamId: text("$s"), ExpectedVersion: new(core.ExpectAny)}),
		"transaction": messages.Of(messages.TransactionStart, &pb.TransactionStart{EventStreamId: text("$s"), ExpectedVersion: new(core.ExpectAny)}),
		"event":       &messages.EventRead{Stream: "$s"},
		"stream":      &messages.StreamRead{Stream: "$s", Count: 1},
		"all":         &messages.AllRead{Count: 1},
		"subscribe":   messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: text("$s")}),
		"connect": messages.Of(messages.ConnectToPersistentSubscription, &pb.ConnectToPersistentSubscription{
			SubscriptionId: text("g"), EventStreamId: text("s"), AllowedInFlightMessages: proto.Int32(1),
		}),
		"group": messages.Of(messages.CreatePersistentSubscription, &pb.CreatePersistentSubscription{
			SubscriptionGroupName: text("g"), EventStreamId: text("s"),
		}),
		"scavenge": scavengeRequest,
	}
	for _, g := range []core.Generation{core.Generation50, core.Generation20} {
		n := speaking(t, of(g))
		p := n.peer(t)
		require.True(t, n.core.StopServing())
		for name, r := range requests {
			require.Equal(t, messages.NotHandled, p.call(r, admin...).command, "%s as an administrator", name)
			require.Equal(t, g == core.Generation50, p.call(r).command == messages.NotHandled, name)
		}
		require.Equal(t, messages.NotHandled, p.call(&messages.StreamRead{Stream: "s", Count: 1}).command)
	}
}

// TestGroupsOfOtherDialects checks that each dialect reads the groups and the checkpoints that another one has stored.
func TestGroupsOfOtherDialects(t *testing.T) {
	dir := t.TempDir()
	for i, g := range []core.Generation{core.Generation41, core.Generation2310, core.Generation20, core.Generation2110} {
		network := memnet.New()
		s, err := Start(Config{Listen: network.Listen, DB: dir, Dialect: of(g)})
		require.NoError(t, err)
		n := &node{Server: s, network: network}
		p := n.peer(t)
		require.Equal(t, messages.Authenticated, p.call(messages.Raw(messages.Authenticate, nil), admin...).command)
		if i == 0 {
			p.appended("s", core.ExpectNoStream, "abcdefgh")
			settings := usualGroup("s")
			settings.StartFrom, settings.CheckpointMin, settings.CheckpointMax = 2, 1, 1
			n.group(t, settings)
		}
		stats, ok := n.groups.Stats("s", "g")
		require.True(t, ok)
		require.EqualValues(t, 2, stats.Settings.StartFrom)
		m := p.connect("s", 1)
		m.ack(m.gets(got{subject: fmt.Sprint(2+i, "@s")})...)
		m.awaitIdle()
		n.group(t, usualGroup(fmt.Sprint("other-", i))) // stores all groups again
		require.NoError(t, s.Close())
	}
}
