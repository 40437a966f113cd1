package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

func TestOpenFollowsNotHandledAndLosses(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		id := p.Want(messages.SubscribeToStream).ID
		switch p.Number {
		case 1: // lost before the first reply
		case 2:
			p.SendRequest(id, messages.Of(messages.NotHandled, &pb.NotHandled{}))
			for p.Next().Command != messages.SubscribeToStream { // the client ends the first attempt before
				continue
			}
			alive(p, func(messages.Frame) bool { return false }) // silent for 7 s, and then cut
		default:
			push(p, id, 0, 1)
			scripted.Drain(p)
		}
	}, func(t *testing.T, c *eventstore.Client) {
		x, err := private.Session(c).Open(t.Context(), subscribe, window)
		require.NoError(t, err)
		recv(t, x, 0, 1)
	})
}

func TestOpenEndsAtMaxAttempts(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			if f.Command == messages.SubscribeToStream {
				p.SendRequest(f.ID, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: pb.NotHandled_TooBusy.Enum()}))
			}
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := private.Session(c).Open(t.Context(), subscribe, window)

		require.ErrorIs(t, err, eventstore.ErrRetriesExhausted)
		require.ErrorIs(t, err, eventstore.ErrBusy)
		var op *eventstore.OpError
		require.ErrorAs(t, err, &op)
		require.Equal(t, 3, op.Attempts)
	}, eventstore.WithMaxAttempts(3))
}

func TestOpenDoesNotRepeatUnsafeRequests(t *testing.T) {
	play(t, func(p *scripted.Peer) {
		if p.Number > 1 {
			scripted.Drain(p) // the client may have closed the connection
			return
		}
		p.Next()
	}, func(t *testing.T, c *eventstore.Client) {
		_, err := private.Session(c).Open(t.Context(), messages.Raw(messages.CreatePersistentSubscription, nil), window)
		require.ErrorIs(t, err, eventstore.ErrConnectionLost)
		require.True(t, eventstore.MaybeApplied(err))
		_, err = private.Session(c).Open(t.Context(), subscribe, transport.Window{})
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

// A subscription is opened while there is no server. It waits without further attempts. When its context ends, the
// error says so, and names what it waited for. Before this was fixed, it made thousands of attempts on the lost
// connection, and the error did not match that of the context.
func TestOpenWaitsForAConnectionUntilItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &line{Network: memnet.New()}
		srv, err := server.Start(server.Config{Listen: l.Listen})
		require.NoError(t, err)
		c, err := eventstore.Connect(t.Context(), srv.URL(), eventstore.WithDialer(l.Dial))
		require.NoError(t, err)
		l.refuse = errors.New("no server")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begun := time.Now()
		l.cut()
		_, err = private.Session(c).Open(ctx, subscribe, window)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, l.refuse)
		require.Equal(t, time.Second, time.Since(begun))
		var op *eventstore.OpError
		require.ErrorAs(t, err, &op)
		require.LessOrEqual(t, op.Attempts, 2)
		require.NoError(t, c.Close())
		require.NoError(t, srv.Close())
	})
}

// Close also ends the pause of an exchange that is being opened.
func TestCloseEndsThePauseOfACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := playNodes(t, "n1")
		p.elect("n1")
		c := p.connect(eventstore.WithBackoff(minute))
		p.set(func(n map[string]*playedNode) { n["n1"].state = "Unknown" })
		begun := time.Now()
		time.AfterFunc(time.Second, func() { _ = c.Close() })
		_, err := private.Session(c).Open(t.Context(), messages.Raw(messages.ConnectToPersistentSubscription, nil), window)
		require.ErrorIs(t, err, eventstore.ErrClosed)
		require.Equal(t, time.Second, time.Since(begun))
	})
}

// openers open exchanges until ctx ends.
var openers = map[string]func(ctx context.Context, c *eventstore.Client) error{
	"an exchange": func(ctx context.Context, c *eventstore.Client) error {
		for {
			x, err := private.Session(c).Open(ctx, subscribe, window)
			for err == nil {
				_, err = x.Recv(ctx)
			}
			if x == nil || !errors.Is(err, eventstore.ErrConnectionLost) {
				return err
			}
		}
	},
	"a subscription": func(ctx context.Context, c *eventstore.Client) error {
		s, err := subscription.Open(ctx, c, subscription.Config{Stream: "s"})
		if err == nil {
			_, err = s.Recv(ctx)
		}
		return err
	},
	"a member": func(ctx context.Context, c *eventstore.Client) error {
		g, err := persistent.Join(ctx, c, persistent.Config{Stream: "s", Group: "g"})
		if err == nil {
			_, err = g.Recv(ctx)
			_ = g.Close() //nolint:contextcheck // Close takes no context
		}
		return err
	},
}

// opening plays a server with an empty stream. It calls opened for each request that opens an exchange. If that returns
// false, the connection is closed.
func opening(p *scripted.Peer, opened func(f messages.Frame) bool) {
	alive(p, func(f messages.Frame) bool {
		switch f.Command {
		case messages.SubscribeToStream, messages.ConnectToPersistentSubscription:
			return opened(f)
		case messages.ReadStreamEventsForward:
			p.SendRequest(f.ID, messages.Of(messages.ReadStreamEventsForwardCompleted, &pb.ReadStreamEventsCompleted{
				Result: pb.ReadStreamEventsCompleted_NoStream.Enum(), NextEventNumber: proto.Int64(-1), LastEventNumber: proto.Int64(-1),
				IsEndOfStream: new(true), LastCommitPosition: proto.Int64(0),
			}))
		case messages.Ping:
			p.Send(messages.Pong, f.ID, "")
		}
		return true
	})
}

// confirmed sends the reply that opens an exchange.
func confirmed(p *scripted.Peer, f messages.Frame) {
	if f.Command == messages.SubscribeToStream {
		p.SendRequest(f.ID, messages.Of(messages.SubscriptionConfirmation, &pb.SubscriptionConfirmation{
			LastCommitPosition: proto.Int64(0), LastEventNumber: proto.Int64(-1),
		}))
		return
	}
	p.SendRequest(f.ID, messages.Of(messages.PersistentSubscriptionConfirmation, &pb.PersistentSubscriptionConfirmation{
		LastCommitPosition: proto.Int64(0), SubscriptionId: new("s::g"),
	}))
}

// However a server ends a subscription, the client opens it again with the pauses of the backoff. The pause that ends
// with the connection must not lead to a loop without pauses.
func TestSubscriptionsAreReopenedWithPauses(t *testing.T) {
	seconds := testenv.ByLane(20, 120)
	refused := func(p *scripted.Peer, id messages.ID, reason pb.NotHandled_NotHandledReason) {
		var info []byte
		if reason == pb.NotHandled_NotLeader { // each node reports the other as the leader
			to := map[string]string{scripted.Addr: "second", "second:1113": "server"}[p.Conn.LocalAddr().String()]
			info, _ = proto.Marshal(&pb.LeaderInfo{ExternalTcpAddress: &to, ExternalTcpPort: proto.Int32(1113), HttpAddress: &to, HttpPort: proto.Int32(2113)})
		}
		p.SendRequest(id, messages.Of(messages.NotHandled, &pb.NotHandled{Reason: &reason, AdditionalInfo: info}))
	}
	for name, opened := range map[string]func(p *scripted.Peer, f messages.Frame) (stays bool){
		"not ready":             func(p *scripted.Peer, f messages.Frame) bool { refused(p, f.ID, pb.NotHandled_NotReady); return true },
		"too busy":              func(p *scripted.Peer, f messages.Frame) bool { refused(p, f.ID, pb.NotHandled_TooBusy); return true },
		"not the leader":        func(p *scripted.Peer, f messages.Frame) bool { refused(p, f.ID, pb.NotHandled_NotLeader); return true },
		"lost":                  func(*scripted.Peer, messages.Frame) bool { return false },
		"not ready, and lost":   func(p *scripted.Peer, f messages.Frame) bool { refused(p, f.ID, pb.NotHandled_NotReady); return false },
		"not leading, and lost": func(p *scripted.Peer, f messages.Frame) bool { refused(p, f.ID, pb.NotHandled_NotLeader); return false },
		"confirmed, and lost":   func(p *scripted.Peer, f messages.Frame) bool { confirmed(p, f); return false },
		"dropped, but for the first": func(p *scripted.Peer, f messages.Frame) bool {
			if p.Number == 1 {
				confirmed(p, f)
				return false
			}
			p.Send(messages.SubscriptionDropped, f.ID, "")
			return true
		},
		"confirmed, and dropped": func(p *scripted.Peer, f messages.Frame) bool {
			confirmed(p, f)
			p.Send(messages.SubscriptionDropped, f.ID, "")
			return true
		},
	} {
		for who, open := range openers {
			t.Run(who+", "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var opens, dials [2]int
					network := memnet.New()
					for i, addr := range []string{scripted.Addr, "second:1113"} {
						scripted.ListenOn(t, network, addr, scripted.Identified(func(p *scripted.Peer) {
							dials[i]++
							opening(p, func(f messages.Frame) bool {
								if opens[i]++; opens[i] > 200 {
									return true // a loop without pauses would stop virtual time
								}
								return opened(p, f)
							})
						}))
					}
					c, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr, eventstore.WithDialer(network.Dial),
						eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(time.Second) }))
					require.NoError(t, err)
					defer func() { require.NoError(t, c.Close()) }()
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(seconds)*time.Second-500*time.Millisecond)
					defer cancel()
					require.ErrorIs(t, open(ctx, c), context.DeadlineExceeded)
					t.Logf("%d times, over %d connections", opens, dials)
					for i := range opens {
						require.LessOrEqual(t, opens[i], seconds)
					}
				})
			})
		}
	}
}

// A server drops the subscriptions of a quiet stream from time to time, for example when the leader changes. Each time
// the pauses must begin with the shortest one. Before this was fixed, they did so only after an event.
func TestRareDropsCauseShortPauses(t *testing.T) {
	for _, who := range []string{"a subscription", "a member"} {
		t.Run(who, func(t *testing.T) {
			var dropped time.Time
			longest, opens := time.Duration(0), 0
			play(t, func(p *scripted.Peer) {
				opening(p, func(f messages.Frame) bool {
					confirmed(p, f)
					if opens++; opens > 1 {
						longest = max(longest, time.Since(dropped))
					}
					time.AfterFunc(15*time.Second, func() {
						dropped = time.Now()
						p.Send(messages.SubscriptionDropped, f.ID, "")
					})
					return true
				})
			}, func(t *testing.T, c *eventstore.Client) {
				ctx, cancel := context.WithTimeout(t.Context(), 155*time.Second)
				defer cancel()
				require.ErrorIs(t, openers[who](ctx, c), context.DeadlineExceeded)
				require.Equal(t, 11, opens)
				require.LessOrEqual(t, longest, 75*time.Millisecond, "the first interval with its jitter")
			})
		})
	}
}
