package chief_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// subscribe subscribes to an entity, and returns the first response, which says where the subscription has begun.
func (n *node) subscribe(ctx context.Context, id string, from *uint32) (grpc.ServerStreamingClient[chiefpb.SubscribeResponse], *chiefpb.SubscribeResponse) {
	n.t.Helper()
	stream, err := n.subscriptions.Subscribe(ctx, &chiefpb.SubscribeRequest{EntityId: id, FromRevision: from})
	require.NoError(n.t, err)
	first, err := stream.Recv()
	require.NoError(n.t, err)
	require.Nil(n.t, first.GetRevision())
	return stream, first
}

func (n *node) subscribeAll(ctx context.Context, checkpoint string) (grpc.ServerStreamingClient[chiefpb.SubscribeAllResponse], *chiefpb.SubscribeAllResponse) {
	n.t.Helper()
	stream, err := n.subscriptions.SubscribeAll(ctx, &chiefpb.SubscribeAllRequest{Checkpoint: checkpoint})
	require.NoError(n.t, err)
	first, err := stream.Recv()
	require.NoError(n.t, err)
	require.Nil(n.t, first.GetRevision())
	return stream, first
}

func TestSubscribe(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{Subscriptions: true, PersistedHeaders: []string{"x-user"}})
	for _, id := range []string{"7", "ä/ö ?-x"} {
		expect := func(stream grpc.ServerStreamingClient[chiefpb.SubscribeResponse], revision uint32, balance int64) *chiefpb.Revision {
			t.Helper()
			r, err := stream.Recv()
			require.NoError(t, err)
			require.Equal(t, id, r.GetRevision().GetMeta().GetEntityId())
			require.Equal(t, revision, r.GetRevision().GetMeta().GetRevisionNumber())
			require.Equal(t, revision+1, r.GetNextRevision())
			require.Equal(t, balance, balanceOf(r.GetRevision().GetState()))
			return r.GetRevision()
		}
		early, first := n.subscribe(t.Context(), id, nil)
		require.Equal(t, uint32(1), first.GetNextRevision(), "the entity does not exist yet")
		n.ok(id, "5 1")
		expect(early, 1, 5)
		expect(early, 2, 6)
		late, first := n.subscribe(t.Context(), id, nil)
		require.Equal(t, uint32(3), first.GetNextRevision())
		zero, _ := n.subscribe(t.Context(), id, new(uint32))
		second, first := n.subscribe(t.Context(), id, proto.Uint32(2))
		require.Equal(t, uint32(2), first.GetNextRevision())
		future, first := n.subscribe(t.Context(), id, proto.Uint32(4))
		require.Equal(t, uint32(4), first.GetNextRevision())
		after, err := n.process(with(t, "x-user", "ann"), id, "-2 1")
		require.NoError(t, err)
		expect(early, 3, 4)
		expect(late, 3, 4)
		expect(zero, 1, 5)
		expect(second, 2, 6)
		expect(second, 3, 4)
		r := expect(future, 4, 5)
		require.Equal(t, int64(1), balanceOf(r.GetEvent()))
		require.Equal(t, after.GetMeta().GetRevisionDate().AsTime(), r.GetMeta().GetRevisionDate().AsTime())
		require.Equal(t, "ann", r.GetMeta().GetHeaders()[0].GetStringValue())
	}
}

// Only the events of entities of this service arrive. An entity that was deleted for ever does not end the
// subscription. The server filters the events from version 20.6 on.
func TestSubscribeAll(t *testing.T) {
	for name, dialect := range map[string]server.Dialect{"4.1": server.Dialect41(), "20.10": server.Dialect20()} {
		t.Run(name, func(t *testing.T) {
			testSubscribeAll(t, run(t, eventstoretest.WithServer(server.Config{Dialect: dialect}), eventstoretest.Projections()))
		})
	}
}

func testSubscribeAll(t *testing.T, srv *eventstoretest.Server) {
	t.Helper()
	es := srv.Client(t)
	n := start(t, es, chief.Config{Subscriptions: true, KeepEvents: 10})
	all, _ := n.subscribeAll(t.Context(), "")
	var checkpoints []string
	expect := func(stream grpc.ServerStreamingClient[chiefpb.SubscribeAllResponse], id string, revision uint32) {
		t.Helper()
		r, err := stream.Recv()
		require.NoError(t, err)
		require.Equal(t, id, r.GetRevision().GetMeta().GetEntityId())
		require.Equal(t, revision, r.GetRevision().GetMeta().GetRevisionNumber())
		require.Equal(t, int64(revision), balanceOf(r.GetRevision().GetState()))
		checkpoints = append(checkpoints, r.GetCheckpoint())
	}
	n.ok("gone", "1")
	for _, stream := range []string{"bank", "bank2-7", "other-bank-7"} {
		_, err := es.AppendOne(t.Context(), stream, eventstore.NoStream, eventstore.EventData{Type: "t"})
		require.NoError(t, err)
	}
	_, err := es.HardDelete(t.Context(), "bank-gone", eventstore.Any)
	require.NoError(t, err)
	n.ok("a-b", "1 1")
	n.ok("$c", "1")
	n.ok("a-b", "1")
	want := []struct {
		id       string
		revision uint32
	}{{"gone", 1}, {"a-b", 1}, {"a-b", 2}, {"$c", 1}, {"a-b", 3}}
	for _, w := range want {
		expect(all, w.id, w.revision)
	}
	again, first := n.subscribeAll(t.Context(), "start")
	require.Equal(t, "start", first.GetCheckpoint())
	for _, w := range want {
		expect(again, w.id, w.revision)
	}
	for i, checkpoint := range checkpoints[:len(want)-1] {
		rest, _ := n.subscribeAll(t.Context(), checkpoint)
		expect(rest, want[i+1].id, want[i+1].revision)
	}
}

func TestSubscriptionsThatAreDisabled(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	stream, err := n.subscriptions.SubscribeAll(t.Context(), &chiefpb.SubscribeAllRequest{})
	require.NoError(t, err)
	_, err = stream.Recv()
	requireStatus(t, err, codes.Unimplemented, "")
}

func TestSubscriptionsThatAreNotValid(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{Subscriptions: true})
	for _, id := range []string{"", strings.Repeat("é", 256)} {
		stream, err := n.subscriptions.Subscribe(t.Context(), &chiefpb.SubscribeRequest{EntityId: id})
		require.NoError(t, err)
		_, err = stream.Recv()
		requireStatus(t, err, codes.InvalidArgument, "entity ID")
	}
	for _, checkpoint := range []string{"7", "at 7", "after -1", "after C:1", "after C:-1/P:1", "Start"} {
		stream, err := n.subscriptions.SubscribeAll(t.Context(), &chiefpb.SubscribeAllRequest{Checkpoint: checkpoint})
		require.NoError(t, err)
		_, err = stream.Recv()
		requireStatus(t, err, codes.InvalidArgument, fmt.Sprintf("got %q", checkpoint))
	}
	// The database was replaced. The subscription would miss new events until it has as many as before.
	stream, _ := n.subscribeAll(t.Context(), "after C:999999999/P:999999999")
	_, err := stream.Recv()
	requireStatus(t, err, codes.OutOfRange, "the checkpoint is beyond the end of the stream")

	_, err = es.AppendOne(t.Context(), "bank-json", eventstore.NoStream, eventstore.EventData{Type: "t", Data: []byte("{}")})
	require.NoError(t, err)
	stream, _ = n.subscribeAll(t.Context(), "start")
	_, err = stream.Recv()
	requireStatus(t, err, codes.Internal, "decode t 0@bank-json")
	_, checkpoint, ok := strings.Cut(status.Convert(err).Message(), "subscribe from checkpoint ")
	require.True(t, ok)
	stream, _ = n.subscribeAll(t.Context(), strings.Trim(checkpoint, `"`))
	n.ok("7", "1")
	r, err := stream.Recv()
	require.NoError(t, err)
	require.Equal(t, "7", r.GetRevision().GetMeta().GetEntityId())
}

// The user of the service needs permissions for $all only for subscriptions to all entities.
func TestASubscriptionWithoutPermission(t *testing.T) {
	anonymous, err := eventstore.Connect(t.Context(), strings.Replace(run(t).URL(), "admin:changeit@", "", 1))
	require.NoError(t, err)
	defer func() { require.NoError(t, anonymous.Close()) }()
	n := start(t, anonymous, chief.Config{Subscriptions: true})
	n.subscribe(t.Context(), "7", nil)
	stream, err := n.subscriptions.SubscribeAll(t.Context(), &chiefpb.SubscribeAllRequest{})
	require.NoError(t, err)
	_, err = stream.Recv()
	requireStatus(t, err, codes.Internal, "only administrators may read $all")
}

func TestASubscriptionToADeletedEntity(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{Subscriptions: true})
	n.ok("7", "1")
	stream, _ := n.subscribe(t.Context(), "7", nil)
	_, err := es.HardDelete(t.Context(), "bank-7", eventstore.Any)
	require.NoError(t, err)
	_, err = stream.Recv()
	requireStatus(t, err, codes.NotFound, "deleted")
	stream, err = n.subscriptions.Subscribe(t.Context(), &chiefpb.SubscribeRequest{EntityId: "7"})
	require.NoError(t, err)
	_, err = stream.Recv()
	requireStatus(t, err, codes.NotFound, "deleted")
}

func TestASubscriptionToRemovedRevisions(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{Subscriptions: true})
	n.ok("7", "1 1 1 1")
	require.NoError(t, es.TruncateBefore(t.Context(), "bank-7", 3))
	first := func(n *node, from uint32) (uint32, error) {
		stream, _ := n.subscribe(t.Context(), "7", &from)
		r, err := stream.Recv()
		return r.GetRevision().GetMeta().GetRevisionNumber(), err
	}

	_, err := first(n, 2)
	requireStatus(t, err, codes.OutOfRange, "the revisions 2 to 3; subscribe from revision 4")

	compacting := start(t, es, chief.Config{Subscriptions: true, KeepEvents: 10})
	for from, n := range map[uint32]*node{0: n, 1: n, 2: compacting, 4: n} {
		revision, err := first(n, from)
		require.NoError(t, err, from)
		require.EqualValues(t, 4, revision)
	}
}

// Connections break between all three: the client of the service, two processes with the service, and EventStore. Each
// subscriber continues where it was, with the other process. It gets each event once, and those of an entity in order.
func TestSubscriptionsWithLostConnections(t *testing.T) {
	const commands, entities, events = 60, 3, 90 // half of the commands have two events
	srv := run(t)
	var nodes [2]*node
	for i := range nodes {
		nodes[i] = start(t, srv.Client(t), chief.Config{Subscriptions: true, Timeout: time.Minute})
	}
	var frames atomic.Int64
	defer srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.FromServer && f.Command != messages.HeartbeatRequest && frames.Add(1)%41 == 0 {
			return eventstoretest.Cut
		}
		return eventstoretest.Pass
	})()

	// follow receives the events of the subscriptions that it opens, until it has the expected number.
	follow := func(expected int, open func(ctx context.Context, n *node) func() (*chiefpb.Revision, error)) error {
		revisions := make(map[string]uint32)
		for i, received := 0, 0; received < expected; i++ {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			next := open(ctx, nodes[i%2])
			for range 1 + rand.IntN(20) {
				r, err := next()
				if err != nil {
					cancel()
					return err
				}
				if r == nil {
					continue // the first response
				}
				meta := r.GetMeta()
				if revisions[meta.GetEntityId()]++; revisions[meta.GetEntityId()] != meta.GetRevisionNumber() {
					cancel()
					return fmt.Errorf("revision %d of %s arrived as number %d", meta.GetRevisionNumber(), meta.GetEntityId(), revisions[meta.GetEntityId()])
				}
				if received++; received == expected {
					break
				}
			}
			cancel()
		}
		return nil
	}
	results := make(chan error, entities+1)
	go func() {
		checkpoint := "start"
		results <- follow(entities*events, func(ctx context.Context, n *node) func() (*chiefpb.Revision, error) {
			stream, err := n.subscriptions.SubscribeAll(ctx, &chiefpb.SubscribeAllRequest{Checkpoint: checkpoint})
			return func() (*chiefpb.Revision, error) {
				if err != nil {
					return nil, err
				}
				r, err := stream.Recv()
				checkpoint = r.GetCheckpoint()
				return r.GetRevision(), err
			}
		})
	}()
	for id := range entities {
		go func() {
			revision := uint32(1)
			results <- follow(events, func(ctx context.Context, n *node) func() (*chiefpb.Revision, error) {
				stream, err := n.subscriptions.Subscribe(ctx, &chiefpb.SubscribeRequest{EntityId: fmt.Sprint(id), FromRevision: &revision})
				return func() (*chiefpb.Revision, error) {
					if err != nil {
						return nil, err
					}
					r, err := stream.Recv()
					revision = r.GetNextRevision()
					return r.GetRevision(), err
				}
			})
		}()
	}
	for c := range commands * entities {
		nodes[c%2].ok(fmt.Sprint(c%entities), []string{"1", "1 1"}[c/entities%2])
	}
	for range entities + 1 {
		require.NoError(t, <-results)
	}
}

// A client that does not read gets all events when it reads again, and does not keep Close waiting.
func TestASlowSubscriber(t *testing.T) {
	const events = 20 // more than the subscription keeps, and than gRPC sends ahead
	state := pack(wrapperspb.Bytes(make([]byte, 1<<19)))
	n := start(t, run(t).Client(t), chief.Config{Subscriptions: true, Writer: writer{events: []*anypb.Any{one}, state: state}})
	stream, _ := n.subscribe(t.Context(), "7", nil)
	stuck, _ := n.subscribeAll(t.Context(), "")
	for range events {
		n.ok("7", "")
	}
	for revision := range uint32(events) {
		r, err := stream.Recv()
		require.NoError(t, err)
		require.Equal(t, revision+1, r.GetRevision().GetMeta().GetRevisionNumber())
	}
	require.NoError(t, n.service.Close())
	_, err := stream.Recv()
	requireStatus(t, err, codes.Unavailable, "the service is closed")
	for err = nil; err == nil; {
		_, err = stuck.Recv()
	}
	requireStatus(t, err, codes.Unavailable, "the service is closed")
	again, err := n.subscriptions.SubscribeAll(t.Context(), &chiefpb.SubscribeAllRequest{})
	require.NoError(t, err)
	_, err = again.Recv()
	requireStatus(t, err, codes.Unavailable, "the service is closed")
}

// Another process may have a connection to EventStore, so the client should not wait.
func TestASubscriptionWithoutEventStore(t *testing.T) {
	srv := run(t)
	n := start(t, srv.Client(t), chief.Config{Subscriptions: true, Timeout: 50 * time.Millisecond})
	srv.Pause()
	stream, err := n.subscriptions.Subscribe(t.Context(), &chiefpb.SubscribeRequest{EntityId: "7"})
	require.NoError(t, err)
	_, err = stream.Recv()
	requireStatus(t, err, codes.Unavailable, "the event store did not respond within 50ms")
}

func TestSubscriptionsInGo(t *testing.T) {
	n := start(t, run(t).Client(t), chief.Config{})
	n.ok("7", "5 1")
	var balances []int64
	for r, err := range n.service.Subscribe(t.Context(), "7", 2) {
		require.NoError(t, err)
		if balances = append(balances, balanceOf(r.GetState())); len(balances) == 3 {
			break
		}
		n.ok("7", "1")
	}
	require.Equal(t, []int64{6, 7, 8}, balances)
	checkpoint, last := "start", uint32(0)
	for range 2 {
		for r, err := range n.service.SubscribeAll(t.Context(), checkpoint) {
			require.NoError(t, err)
			require.Equal(t, last+1, r.GetRevision().GetMeta().GetRevisionNumber())
			checkpoint, last = r.GetCheckpoint(), last+1
			if last%2 == 0 {
				break
			}
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for r, err := range n.service.Subscribe(ctx, "7", 4) {
		if r == nil {
			require.ErrorIs(t, err, context.Canceled)
			break
		}
		cancel()
	}
	for _, err := range n.service.Subscribe(t.Context(), "", 0) {
		requireStatus(t, err, codes.InvalidArgument, "empty entity ID")
	}
}
