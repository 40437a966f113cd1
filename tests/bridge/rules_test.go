package bridge_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// The nodes in this file are scripted. They do what real ones do, and the embedded server does not.

func anAppend(needsLeader bool) *messages.Append {
	return &messages.Append{Stream: "a", Expected: -2, Events: []messages.NewEvent{{Type: "t"}}, RequireLeader: needsLeader}
}

// largeEvent returns an event that needs a part of an append for itself.
func largeEvent() messages.NewEvent {
	return messages.NewEvent{ID: uuid.New(), Type: "t", Data: make([]byte, 200<<10)}
}

func subscribeTo(stream string) messages.Request {
	return messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: &stream})
}

func TestAppendsShareAnOpenCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var calls, parts atomic.Int32
		p := newPeer(t, startScripted(t, "26.1.0", script{"BatchAppend": func(c scriptedCall) *rpc.Status {
			calls.Add(1)
			for m := new(rpcpb.BatchRequest); c.receive(m); {
				if parts.Add(1); m.GetFinal() {
					c.send(written(m))
				}
			}
			return nil
		}}).Dial, scriptedAddr)
		large := anAppend(true)
		large.Events = []messages.NewEvent{largeEvent(), largeEvent()}
		for i, m := range []*messages.Append{anAppend(true), large, anAppend(true)} {
			p.send(i, m)
			require.Equal(t, messages.Success, p.appendResult())
		}
		require.Equal(t, []int32{1, 4}, []int32{calls.Load(), parts.Load()})
		time.Sleep(2 * time.Minute)
		p.send(3, anAppend(true))
		require.Equal(t, messages.Success, p.appendResult())
		require.EqualValues(t, 2, calls.Load(), "a new call checks the credentials again")
	})
}

func TestAppendsThatANodeRefusesAreNotApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var leads atomic.Bool
		c := connect(t, startScripted(t, "23.10.6", script{
			"Read": func(scriptedCall) *rpc.Status {
				return map[bool]*rpc.Status{false: notLeader}[leads.Load()]
			},
			"BatchAppend": func(c scriptedCall) *rpc.Status {
				for m := new(rpcpb.BatchRequest); c.receive(m); {
					detail := &rpcpb.Status_Detail{TypeUrl: "type.googleapis.com/event_store.client.MaximumAppendSizeExceeded"}
					c.send(&rpcpb.BatchReply{Id: m.GetId(), Result: &rpcpb.BatchReply_Error{Error: &rpcpb.Status{Details: []*rpcpb.Status_Detail{detail}}}})
				}
				return nil
			},
		}), scriptedTarget, es.WithMaxAttempts(1))
		for _, want := range []error{es.ErrNotLeader, es.ErrTooLarge} {
			_, err := c.Append(t.Context(), "a", es.Any, events(1, 1))
			require.ErrorIs(t, err, want)
			require.False(t, es.MaybeApplied(err))
			leads.Store(true)
		}
	})
}

func TestAStreamIsSubscribedBeforeItsLastNumberIsRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var last atomic.Uint64 // an event is written during each call
		p := newPeer(t, startScripted(t, "22.10.5", script{"Read": func(c scriptedCall) *rpc.Status {
			if n := last.Add(1); c.readOptions().GetSubscribe() == nil {
				c.send(lastNumber(n))
			} else {
				c.send(confirmation, event(n+1, ""), event(n+2, ""), event(n+4, ""))
				<-c.Context().Done()
			}
			return nil
		}}).Dial, scriptedAddr)
		p.send(1, subscribeTo("a"))
		var m pb.SubscriptionConfirmation
		require.NoError(t, p.next(messages.SubscriptionConfirmation).Unmarshal(&m))
		var e messages.ResolvedEvent
		require.NoError(t, messages.DecodeAppeared(p.next(messages.StreamEventAppeared).Body, nil, &e))
		require.Equal(t, m.GetLastEventNumber()+1, e.Event.Number)
		p.next(messages.SubscriptionDropped) // because of the gap
	})
}

func TestASubscriptionNeverRequiresTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int32
		c := connect(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			switch {
			case c.readOptions().GetSubscribe() == nil && reads.Add(1) == 1:
				c.send(notFound)
			case c.Header.Get("Requires-Leader") == "":
				c.send(confirmation, &rpcpb.ReadReply{Content: &rpcpb.ReadReply_CaughtUp_{CaughtUp: &rpcpb.ReadReply_CaughtUp{Number: new(int64)}}})
			case reads.Load() == 1:
				return rpc.NewStatus(rpc.Unknown, "a follower")
			default:
				c.send(event(0, ""), lastNumber(0))
			}
			return nil
		}}), scriptedTarget)
		page, err := c.ReadPage(t.Context(), "a", es.Start, 10)
		require.NoError(t, err, "a stream that is written after the first read is not deleted")
		require.Len(t, page.Events, 1)
	})
}

func TestADeletedStreamNeverLooksNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, startScripted(t, "24.10.4-prerelease", script{
			"Read": func(c scriptedCall) *rpc.Status {
				if string(c.readOptions().GetStream().GetName().GetName()) == "$$a" {
					c.send(event(0, `{"$tb":9223372036854775807}`), lastNumber(0))
				} else {
					c.send(notFound)
				}
				return nil
			},
			"Append": func(scriptedCall) *rpc.Status { return accessDenied },
		}), scriptedTarget)
		_, err := c.ReadPage(t.Context(), "a", es.Start, 10)
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.NotErrorIs(t, err, es.ErrStreamNotFound)
	})
}

func TestLargeAndSlowPagesEndEarly(t *testing.T) {
	t.Parallel()
	for name, size := range map[string]int{"slow": 1, "large": 2 << 20} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := connect(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
					for n, backward := uint64(0), c.readOptions().GetBackward(); !backward && n < 4; n++ {
						if size == 1 {
							time.Sleep(600 * time.Millisecond)
						}
						c.send(event(n, strings.Repeat("x", size)))
					}
					c.send(lastNumber(3))
					return nil
				}}), scriptedTarget)
				page, err := c.ReadPage(t.Context(), "a", es.Start, 10)
				require.NoError(t, err)
				require.Equal(t, []any{2, es.At(2), false, int64(3)}, []any{len(page.Events), page.Next, page.End, page.Last})
			})
		})
	}
}

func TestASearchWithoutMatchesMakesProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			switch o := c.readOptions(); {
			case o.GetSubscribe() != nil:
				for at := uint64(100); at < 500; at += 100 {
					time.Sleep(600 * time.Millisecond)
					c.send(&rpcpb.ReadReply{Content: &rpcpb.ReadReply_Checkpoint_{Checkpoint: &rpcpb.ReadReply_Checkpoint{Commit: at}}})
				}
			case slices.Contains(o.GetFilter().GetStreams().GetPrefixes(), "rare"):
				<-c.Context().Done()
			case o.GetFilter() != nil:
				return rpc.NewStatus(rpc.InvalidArgument, "no such index")
			default:
				c.send(event(1000, ""))
			}
			return nil
		}}).Dial, scriptedAddr)
		search := func(prefix string) messages.AllPage {
			filter := &pb.Filter{Type: pb.Filter_Prefix.Enum(), Data: []string{prefix}}
			p.send(1, messages.Of(messages.FilteredReadAllEventsForward, &pb.FilteredReadAllEvents{MaxCount: proto.Int32(5), Filter: filter}))
			page := messages.AllPage{Filtered: true}
			require.NoError(t, page.Decode(p.next(messages.FilteredReadAllEventsForwardCompleted).Body))
			return page
		}
		page := search("rare")
		require.Equal(t, []any{int64(200), int64(0), false}, []any{page.NextCommit, page.NextPrepare, page.EndOfStream})
		require.Equal(t, messages.ReadAllError, search("$idx-ce-a").Result, "after BadRequest the client would filter, and find nothing")
	})
}

func TestAThousandSubscriptionsDelayNoAppend(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var dials, open atomic.Int32
		n := startScripted(t, "26.1.0", script{
			"Read": func(c scriptedCall) *rpc.Status {
				if c.readOptions().GetSubscribe() != nil {
					open.Add(1)
					<-c.Context().Done()
				}
				return nil
			},
			"BatchAppend": func(c scriptedCall) *rpc.Status {
				for m := new(rpcpb.BatchRequest); c.receive(m); {
					c.send(written(m))
				}
				return nil
			},
		})
		p := newPeer(t, func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			time.Sleep(time.Millisecond)
			return n.Dial(ctx, network, addr)
		}, scriptedAddr)
		for i := range 1000 {
			p.send(i, subscribeTo("a"))
		}
		time.Sleep(2 * time.Millisecond)
		require.EqualValues(t, 1000, open.Load(), "each call waits for one dial")
		begun := time.Now()
		p.send(1000, anAppend(true))
		require.Equal(t, messages.Success, p.appendResult())
		require.Less(t, time.Since(begun), 10*time.Millisecond)
		require.EqualValues(t, 11, dials.Load())
	})
}

func TestASlowClientStopsTheNodeAndStillGetsReplies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Uint64
		p := newPeer(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			if c.readOptions().GetSubscribe() != nil {
				for c.send(confirmation); c.Context().Err() == nil; {
					c.send(event(sent.Add(1), strings.Repeat("x", 10<<10)))
				}
			}
			return nil
		}}).Dial, scriptedAddr)
		p.send(1, subscribeTo(""))
		p.next(messages.SubscriptionConfirmation)
		p.send(2, messages.Raw(messages.Ping, nil))
		synctest.Wait()
		require.Less(t, sent.Load(), uint64(20))
		for n := 0; ; n++ {
			f, err := p.frames.Next()
			require.NoError(t, err)
			require.Less(t, n, 10, "the reply waits behind one buffer of events at most")
			if f.Command == messages.Pong {
				break
			}
		}
	})
}

func TestAnIdleClientLearnsOfALostNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := startScripted(t, "26.1.0", nil)
		var socket net.Conn
		p := newPeer(t, func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
			socket, err = n.Dial(ctx, network, addr)
			return socket, err
		}, scriptedAddr)
		synctest.Wait()
		require.NoError(t, socket.Close())
		_, err := p.frames.Next()
		require.ErrorIs(t, err, net.ErrClosed)
	})
}

func TestTheNodeGetsTimeToReadTheLastAck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var acked atomic.Bool
		p := newPeer(t, startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			var m rpcpb.GroupRead
			if strings.Contains(c.URL.Path, "Persistent") && c.receive(&m) {
				c.send(confirmation)
				time.Sleep(10 * time.Millisecond)
				acked.Store(c.Context().Err() == nil && c.receive(&m) && m.GetAck() != nil)
				<-c.Context().Done()
			}
			return nil
		}}).Dial, scriptedAddr)
		p.send(1, messages.Of(messages.ConnectToPersistentSubscription, &pb.ConnectToPersistentSubscription{}))
		p.next(messages.PersistentSubscriptionConfirmation)
		p.send(1, &messages.PersistentAck{IDs: make([]uuid.UUID, 1)})
		p.send(1, messages.Raw(messages.UnsubscribeFromStream, nil))
		p.next(messages.SubscriptionDropped)
		require.True(t, acked.Load())
	})
}

func TestTokensAndTLS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		write(t, connect(t, startTLS(t), "kurrentdb://admin:changeit@"+scriptedAddr+"?tlsVerifyCert=false"), "a", 1)
		var got atomic.Value
		n := startScripted(t, "26.1.0", script{"Read": func(c scriptedCall) *rpc.Status {
			got.Store(c.Header.Get("Authorization"))
			return nil
		}})
		c := connect(t, n, "kurrentdb://127.0.0.1?tls=false", es.WithTokenFunc(func(context.Context) (string, error) { return "abc", nil }),
			es.WithDialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
				return n.Dial(ctx, network, scriptedAddr)
			}))
		_, err := c.ReadEvent(t.Context(), "a", es.End)
		require.ErrorIs(t, err, es.ErrEventNotFound)
		require.Equal(t, "Bearer abc", got.Load())
	})
}

func TestAllIsSubscribedAfterItsLastEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(t, startScripted(t, "22.10.5", script{"Read": func(c scriptedCall) *rpc.Status {
			switch o := c.readOptions(); {
			case o.GetSubscribe() == nil:
				c.send(event(0, ""))
			case o.GetAll().GetPosition().GetCommit() == 100: // the next event was written between the two calls
				c.send(confirmation, event(1, ""))
			default:
				c.send(confirmation)
			}
			return nil
		}}).Dial, scriptedAddr)
		p.send(1, subscribeTo(""))
		p.next(messages.SubscriptionConfirmation)
		p.next(messages.StreamEventAppeared)
	})
}
