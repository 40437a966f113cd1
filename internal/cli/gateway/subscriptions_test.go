package gateway

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// editSubscriptions runs a test in which rule changes the subscriptions to the stream "a" and to $all.
func editSubscriptions(t *testing.T, rule func(*editedCall) editor, test func(*world, *client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, network: memnet.New()}
		w.startServer()
		w.fill("a", 1, 1)
		w.startEditor().change(func(call *editedCall) editor {
			if call.subscribes() && (call.stream() == "a" || call.stream() == "") {
				return rule(call)
			}
			return nil
		})
		c := w.dial(admin).identified()
		w.fill("other", 1, 1)
		other := c.subscribe("other")
		test(w, c)
		w.fill("other", 1, 1)
		c.appeared(other, 1, 1)
	})
}

// appeared reads the events with the numbers first to last.
func (c *client) appeared(id messages.ID, first, last int64) {
	c.w.Helper()
	for number := first; number <= last; number++ {
		var m pb.StreamEventAppeared
		c.expect(id, messages.StreamEventAppeared, &m)
		require.Equal(c.w, number, m.GetEvent().GetEvent().GetEventNumber())
	}
}

// skipping leaves out the events 1 to 50. A real server does that if they are removed while its subscription is behind.
func skipping(call *editedCall) editor {
	return func(r *readReply) (bool, string) {
		if r.Content != rpc.HasEvent {
			return true, ""
		}
		number := r.Event.Original().Number
		if number == 1 {
			call.sleep(time.Second) // the test removes events meanwhile
		}
		return number > 50, ""
	}
}

// One subscription never closes a connection of the gateway, and the events that it misses are logged.
func TestRemovedEventsCostNoConnection(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		before, after func(*world) // the events 51 to 100
		first         int64        // that the client gets
	}{
		"$maxCount": {before: func(w *world) { w.setMetadata("a", `{"$maxCount":50}`) }, first: 51},
		"$tb":       {after: func(w *world) { w.setMetadata("a", `{"$tb":20}`) }, first: 20},
		"scavenge":  {after: func(w *world) { w.scavenge("a", 30) }, first: 30},
		"$maxAge": {first: 51, before: func(w *world) {
			w.setMetadata("a", fmt.Sprintf(`{"$maxAge":%d}`, maxAge/time.Second))
			w.expire()
		}},
		"soft delete": {first: 51, after: func(w *world) {
			_, err := w.direct().Delete(w.Context(), "a", eventstore.Any)
			require.NoError(w, err)
		}},
		"hard delete": {first: 51, after: func(w *world) {
			_, err := w.direct().HardDelete(w.Context(), "a", eventstore.Any)
			require.NoError(w, err)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			editSubscriptions(t, skipping, func(w *world, c *client) {
				id := c.subscribe("a")
				if w.fill("a", 50, 1); test.before != nil {
					test.before(w)
				}
				w.fill("a", 50, 1)
				if synctest.Wait(); test.after != nil {
					test.after(w)
				}
				c.appeared(id, test.first, 100)
				if name == "hard delete" {
					c.expect(id, messages.StreamEventAppeared, nil)
				}
				w.logged(fmt.Sprintf("first=1 last=%d stream=a\n", test.first-1))
			})
		})
	}
}

func TestASubscriptionGetsTheEventsThatTheServerLeftOut(t *testing.T) {
	t.Parallel()
	editSubscriptions(t, skipping, func(w *world, c *client) {
		id := c.subscribe("a")
		w.fill("a", 100, 1)
		c.appeared(id, 1, 100)
		require.NotContains(t, w.log.String(), "WARN")
	})
}

// Foreign clients take SubscriptionDropped for their own wish, and would never subscribe again.
func TestASubscriptionIsResumedAfterAnError(t *testing.T) {
	t.Parallel()
	for _, status := range []string{aborted, unknown, statusOK} {
		for stream, name := range map[string]string{"a": "a", "": "$all"} {
			var calls atomic.Int32
			editSubscriptions(t, func(*editedCall) editor {
				call := calls.Add(1)
				return func(r *readReply) (bool, string) {
					if r.Content == rpc.HasEvent && call == 1 || call > 1 && call < 8 {
						return call == 1, status
					}
					return true, ""
				}
			}, func(w *world, c *client) {
				id := c.subscribe(stream)
				w.fill("a", 5, 1)
				c.appeared(id, 1, 5)
				w.logged("resuming it")
				w.logged("stream=" + name + "\n")
				_, err := c.Write(c.frame(id, messages.Raw(messages.UnsubscribeFromStream, nil)))
				require.NoError(t, err)
				c.expect(id, messages.SubscriptionDropped, nil)
			})
		}
	}
}

func TestASubscriptionThatCannotBeResumedEndsWithAnError(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	editSubscriptions(t, func(*editedCall) editor {
		first := calls.Add(1) == 1
		return func(*readReply) (bool, string) { return first, aborted }
	}, func(w *world, c *client) {
		require.Contains(t, c.expect(c.subscribe("a"), messages.BadRequest, nil), "the subscription has failed")
		require.Regexp(t, `msg="subscription dropped".* stream=a\n`, w.log.String())
	})
}

// A server that catches up on a hard-deleted stream sends neither its last events nor its tombstone.
func TestASubscriptionThatMissesTheTombstoneEndsWithAnError(t *testing.T) {
	t.Parallel()
	editSubscriptions(t, func(*editedCall) editor {
		return func(r *readReply) (bool, string) { return r.Content != rpc.HasEvent, "" }
	}, func(w *world, c *client) {
		id := c.subscribe("a")
		_, err := w.direct().HardDelete(w.Context(), "a", eventstore.Any)
		require.NoError(t, err)
		require.Contains(t, c.expect(id, messages.BadRequest, nil), "deleted")
	})
}

func groupOn(stream string) *pb.CreatePersistentSubscription {
	no, ten := new(false), proto.Int32(10)
	return &pb.CreatePersistentSubscription{
		SubscriptionGroupName: new("g"), EventStreamId: &stream, ResolveLinkTos: no, StartFrom: proto.Int64(0),
		MessageTimeoutMilliseconds: proto.Int32(1000), RecordStatistics: no, LiveBufferSize: ten, ReadBatchSize: ten, BufferSize: proto.Int32(20),
		MaxRetryCount: ten, PreferRoundRobin: no, CheckpointAfterTime: ten, CheckpointMaxCount: ten, CheckpointMinCount: ten, SubscriberMaxCount: ten,
	}
}

func TestOnlyARepeatedDeliveryHasARetryCount(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		w.fill("a", 1, 1)
		c := w.dial(admin)
		c.expect(c.send(messages.Of(messages.CreatePersistentSubscription, groupOn("a"))), messages.CreatePersistentSubscriptionCompleted, nil)
		id := c.send(messages.Of(messages.ConnectToPersistentSubscription, &pb.ConnectToPersistentSubscription{
			SubscriptionId: new("g"), EventStreamId: new("a"), AllowedInFlightMessages: proto.Int32(1),
		}))
		c.expect(id, messages.PersistentSubscriptionConfirmation, nil)
		for _, want := range []*int32{nil, proto.Int32(1)} {
			var m pb.PersistentSubscriptionStreamEventAppeared
			c.expect(id, messages.PersistentSubscriptionStreamEventAppeared, &m)
			require.Equal(t, want, m.RetryCount) //nolint:protogetter // nil is not 0
		}
	})
}

func TestAGroupOnAllIsRejectedAsOverTCP(t *testing.T) {
	t.Parallel()
	inWorld(t, Config{}, func(w *world) {
		c := w.compare(admin)
		for _, r := range []messages.Request{
			messages.Of(messages.CreatePersistentSubscription, groupOn("$all")),
			messages.Of(messages.UpdatePersistentSubscription, groupOn("$all")),
			messages.Of(messages.DeletePersistentSubscription, &pb.DeletePersistentSubscription{SubscriptionGroupName: new("g"), EventStreamId: new("$all")}),
		} {
			want, got := new(pb.CreatePersistentSubscriptionCompleted), new(pb.CreatePersistentSubscriptionCompleted)
			c.tcp().ask(r, want)
			c.gateway.ask(r, got)
			c.same(r.Command(), want, got)
		}
	})
}
