package persistent_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
)

// Join returns an error for each of these replies to the first request.
func TestJoinIsRefused(t *testing.T) {
	tests := map[string]struct {
		reply func(p *scripted.Peer, id messages.ID)
		want  error
	}{
		"no access":         {func(p *scripted.Peer, id messages.ID) { drop(p, id, 1) }, eventstore.ErrAccessDenied},
		"no group":          {func(p *scripted.Peer, id messages.ID) { drop(p, id, 2) }, persistent.ErrGroupNotFound},
		"no room":           {func(p *scripted.Peer, id messages.ID) { drop(p, id, 4) }, persistent.ErrTooManySubscribers},
		"an unknown reason": {func(p *scripted.Peer, id messages.ID) { drop(p, id, 9) }, eventstore.ErrProtocol},
		"a broken drop": {func(p *scripted.Peer, id messages.ID) {
			p.Send(messages.SubscriptionDropped, id, "\x08")
		}, eventstore.ErrProtocol},
		"bad credentials": {func(p *scripted.Peer, id messages.ID) {
			p.Send(messages.NotAuthenticated, id, "no")
		}, eventstore.ErrNotAuthenticated},
		"a broken confirmation": {func(p *scripted.Peer, id messages.ID) {
			p.Send(messages.PersistentSubscriptionConfirmation, id, "\x0a\x05")
		}, eventstore.ErrProtocol},
		"a message before the confirmation": {func(p *scripted.Peer, id messages.ID) { deliver(p, id, 0, 1) }, eventstore.ErrProtocol},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			runScript(t, func(p *scripted.Peer) {
				tt.reply(p, p.Want(messages.ConnectToPersistentSubscription).ID)
				replyToPings(p)
			}, func(t *testing.T, c *eventstore.Client) {
				_, err := persistent.Join(t.Context(), c, persistent.Config{Stream: stream, Group: group})
				require.ErrorIs(t, err, tt.want)
				require.ErrorContains(t, err, `join "orders::billing"`)
			})
		})
	}
}

// Each of these frames ends a membership. The client receives it while Recv waits, or later together with other frames.
// If it then joins again, it succeeds.
func TestWhatEndsAMembership(t *testing.T) {
	tests := map[string]struct {
		send func(p *scripted.Peer, id messages.ID)
		want error // nil: it joins again
	}{
		"a drop without a reason": {func(p *scripted.Peer, id messages.ID) { drop(p, id, 0) }, nil},
		"a deleted group":         {func(p *scripted.Peer, id messages.ID) { drop(p, id, 3) }, nil}, // no server sends it
		"no access":               {func(p *scripted.Peer, id messages.ID) { drop(p, id, 1) }, eventstore.ErrAccessDenied},
		"no group":                {func(p *scripted.Peer, id messages.ID) { drop(p, id, 2) }, persistent.ErrGroupNotFound},
		"a message of a volatile subscription": {func(p *scripted.Peer, id messages.ID) {
			p.Send(messages.StreamEventAppeared, id, "")
		}, eventstore.ErrProtocol},
		"a broken message": {func(p *scripted.Peer, id messages.ID) {
			p.Send(messages.PersistentSubscriptionStreamEventAppeared, id, "\x0a\x05")
		}, eventstore.ErrProtocol},
		"a message without a record": {func(p *scripted.Peer, id messages.ID) {
			p.Send(messages.PersistentSubscriptionStreamEventAppeared, id, "\x0a\x00")
		}, eventstore.ErrProtocol},
		"refused credentials": {func(p *scripted.Peer, id messages.ID) {
			time.Sleep(time.Second) // the exchange ends at once, and drops the frames that it holds
			p.Send(messages.NotAuthenticated, id, "no")
		}, eventstore.ErrNotAuthenticated},
	}
	run := func(name string, send func(p *scripted.Peer, id messages.ID), want error, late bool) {
		t.Run(fmt.Sprintf("%s, late %t", name, late), func(t *testing.T) {
			runScript(t, func(p *scripted.Peer) {
				first := confirmJoin(t, p)
				deliver(p, first, 0, 1)
				confirm(p, first) // a second confirmation changes nothing
				deliver(p, first, 0, 2)
				send(p, first)
				if want == nil {
					second := confirmJoin(t, p)
					if second == first {
						t.Error("the correlation id is the old one")
					}
					deliver(p, second, 1, 1)
				}
				replyToPings(p)
			}, func(t *testing.T, c *eventstore.Client) {
				var reported notices
				g := join(t, c, persistent.Config{OnNotice: reported.add})
				if late {
					synctest.Wait()
				}
				old := take(t, g, 1, 2)
				m, err := g.Recv(t.Context())
				if want == nil {
					require.NoError(t, err)
					require.Equal(t, 1, m.Retries)
					require.Equal(t, notices{"Joined", "Lost", "Rejoined"}, reported)
				} else {
					require.ErrorIs(t, err, want)
					require.Equal(t, notices{"Joined"}, reported)
					for range 2 { // later calls return the same error
						_, again := g.Recv(t.Context())
						require.Equal(t, err, again)
					}
				}
				require.ErrorIs(t, g.Ack(t.Context(), old...), persistent.ErrStale)
				require.ErrorIs(t, g.Nack(t.Context(), persistent.ActionPark, "", old...), persistent.ErrStale)
				require.ErrorIs(t, g.RetryAfter(t.Context(), time.Second, "", old...), persistent.ErrStale)
				require.EqualValues(t, 6, g.Stats().Stale)
				closeTwice(t, g)
			})
		})
	}
	for name, tt := range tests {
		run(name, tt.send, tt.want, false)
		run(name, tt.send, tt.want, true)
	}
}

// The stream is deleted for ever, and the server has stopped its group. It confirms each attempt to join and then drops
// the client. The bytes of the confirmation are those of a server 23.10.6.
func TestAGroupOfADeletedStreamEndsTheSubscription(t *testing.T) {
	const confirmation = "\x08\xb8\xac\x0c\x12\x0fp-c-2ff9cb73::g\x18\xff\xff\xff\xff\xff\xff\xff\xff\x7f"
	runScript(t, func(p *scripted.Peer) {
		for range 3 {
			id := wantJoin(t, p)
			p.Send(messages.PersistentSubscriptionConfirmation, id, confirmation)
			drop(p, id, 0)
		}
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := g.Run(ctx, 2, func(context.Context, *persistent.Message) error { return nil })
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
		closeTwice(t, g)
	})
}

// The stream is deleted for ever, but the group still works: it delivers messages, or the server drops its clients from
// time to time, as after an update.
func TestAWorkingGroupOfADeletedStream(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		for n := range 12 {
			id := wantJoin(t, p)
			p.SendRequest(id, messages.Of(messages.PersistentSubscriptionConfirmation, &pb.PersistentSubscriptionConfirmation{
				LastCommitPosition: proto.Int64(1), SubscriptionId: new(both), LastEventNumber: proto.Int64(math.MaxInt64),
			}))
			switch n % 3 {
			case 1:
				deliver(p, id, 0, n)
			case 2:
				time.Sleep(time.Minute)
			}
			drop(p, id, 0)
		}
		deliver(p, confirmJoin(t, p), 0, 12)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		for {
			m, err := g.Recv(t.Context())
			require.NoError(t, err)
			if m.Event.Number == 12 {
				break
			}
		}
		closeTwice(t, g)
	})
}

// The connection is lost at different moments. The next connection delivers the messages that were not acknowledged on
// the first.
func TestTheConnectionDiesAnywhere(t *testing.T) {
	tests := map[string]struct {
		first  func(t *testing.T, p *scripted.Peer) // plays the first connection and closes it
		second []int
		use    func(t *testing.T, g *persistent.Subscription) // what the client does meanwhile
		unsent int
	}{
		"before the reply": {func(_ *testing.T, p *scripted.Peer) {
			p.Want(messages.ConnectToPersistentSubscription)
		}, []int{1, 2}, nil, 0},
		"after the confirmation": {func(t *testing.T, p *scripted.Peer) { confirmJoin(t, p) }, []int{1, 2}, nil, 0},
		"in a message": {func(t *testing.T, p *scripted.Peer) {
			b, _ := messages.AppendFrame(nil, confirmJoin(t, p), nil, messages.Raw(messages.PersistentSubscriptionStreamEventAppeared,
				messages.AppendPersistentEvent(nil, record(1), nil, 0)))
			_, _ = p.Conn.Write(b[:len(b)-3])
		}, []int{1, 2}, nil, 0},
		"after a message that Recv has not returned": {func(t *testing.T, p *scripted.Peer) {
			deliver(p, confirmJoin(t, p), 0, 1, 2)
		}, []int{1, 2}, func(*testing.T, *persistent.Subscription) { synctest.Wait() }, 0},
		"before the ack is sent": {func(t *testing.T, p *scripted.Peer) {
			deliver(p, confirmJoin(t, p), 0, 1, 2)
			_, _ = p.Reader.Next() // the client sends nothing before the connection is closed
		}, []int{1, 2}, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			require.NoError(t, g.Ack(t.Context(), take(t, g, 1)...))
			time.Sleep(7 * time.Millisecond)
		}, 1},
		"before the ack is sent, with another message ready": {func(t *testing.T, p *scripted.Peer) {
			deliver(p, confirmJoin(t, p), 0, 1, 2)
			_, _ = p.Reader.Next()
		}, []int{1, 2}, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			synctest.Wait()
			require.NoError(t, g.Ack(t.Context(), take(t, g, 1)...))
			require.Equal(t, 1, g.Stats().Buffered)
			time.Sleep(7 * time.Millisecond)
		}, 1},
		"after the ack": {func(t *testing.T, p *scripted.Peer) {
			id := confirmJoin(t, p)
			deliver(p, id, 0, 1, 2)
			wantAcks(t, p, id, 1)
		}, []int{2}, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			require.NoError(t, g.Ack(t.Context(), take(t, g, 1)...))
			time.Sleep(time.Second)
		}, 0},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			runScript(t, func(p *scripted.Peer) {
				if p.Number == 1 {
					if strings.HasPrefix(name, "before the ack is sent") {
						time.AfterFunc(5*time.Millisecond, func() { _ = p.Conn.Close() })
					}
					tt.first(t, p)
					return
				}
				id := confirmJoin(t, p)
				deliver(p, id, 0, tt.second...)
				wantAcks(t, p, id, tt.second...)
				replyToPings(p)
			}, func(t *testing.T, c *eventstore.Client) {
				unsent := 0
				g := join(t, c, persistent.Config{OnNotice: func(n persistent.Notice) { unsent += n.Unsent }})
				if tt.use != nil {
					tt.use(t, g)
				}
				require.NoError(t, g.Ack(t.Context(), take(t, g, tt.second...)...))
				require.Equal(t, tt.unsent, unsent)
				require.EqualValues(t, tt.unsent, g.Stats().Stale)
				closeTwice(t, g)
			})
		})
	}
}

// The group can have no room after a lost connection, because the server still counts the old one. The client then
// tries again.
func TestAPlaceInTheGroupIsWaitedFor(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		if p.Number == 1 {
			confirmJoin(t, p)
			return
		}
		for range 10 {
			drop(p, wantJoin(t, p), 4)
		}
		deliver(p, confirmJoin(t, p), 0, 1)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var reported notices
		g := join(t, c, persistent.Config{OnNotice: reported.add})
		take(t, g, 1)
		require.Equal(t, notices{"Joined", "Lost", "NotJoined", "Rejoined"}, reported)
		closeTwice(t, g)
	})
}

// A server that does not reply is reported once.
func TestNoConfirmationIsReported(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		if p.Number == 1 {
			confirmJoin(t, p)
			return
		}
		scripted.Drain(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var reported notices
		g := join(t, c, persistent.Config{OnNotice: reported.add, StallAfter: 10 * time.Second})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := g.Recv(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, notices{"Joined", "Lost", "NotJoined"}, reported)
		closeTwice(t, g)
	})
}

// Each call of Recv started StallAfter anew. Neither an earlier outage nor the time between two calls may count.
func TestAPollingWorkerReportsThatItIsNotJoined(t *testing.T) {
	const stallAfter, poll = 10 * time.Second, 3 * time.Second
	inWorlds(t, bothProtocols, func(t *testing.T, w *world) {
		var reported notices
		w.createWithOneEvent(func(s *persistent.Settings) { s.From = eventstore.End })
		g := join(t, w.client, persistent.Config{OnNotice: reported.add, StallAfter: stallAfter})

		for range 2 {
			reported = nil
			w.server.Refuse()
			w.server.Cut()
			for range stallAfter / poll {
				silent(t, g, poll)
				time.Sleep(stallAfter)
			}
			require.Equal(t, notices{"Lost"}, reported)

			silent(t, g, poll)
			require.Equal(t, notices{"Lost", "NotJoined"}, reported)

			w.server.Accept()
			silent(t, g, time.Minute)
			require.Equal(t, notices{"Lost", "NotJoined", "Rejoined"}, reported)
		}
		closeTwice(t, g)
	})
}

// When the server sends more messages than the window allows, the client drops them and joins again.
func TestMoreThanTheWindow(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		first := confirmJoin(t, p)
		for n := range 30 {
			deliver(p, first, 0, n)
		}
		p.Want(messages.UnsubscribeFromStream)
		deliver(p, confirmJoin(t, p), 1, 0)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var lost error
		g := join(t, c, persistent.Config{Window: 4, OnNotice: func(n persistent.Notice) {
			if n.Kind == persistent.NoticeLost {
				lost = n.Err
			}
		}})
		synctest.Wait()
		require.Equal(t, 1, take(t, g, 0)[0].Retries)
		require.ErrorIs(t, lost, eventstore.ErrOverflow)
		closeTwice(t, g)
	})
}

func TestRecvEndsWithItsContext(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		time.Sleep(time.Minute)
		deliver(p, id, 0, 1)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		silent(t, g, 10*time.Second)
		waits := make(chan error)
		ctx, cancel := context.WithCancel(t.Context())
		go func() { // waits for the server
			_, err := g.Recv(ctx)
			waits <- err
		}()
		synctest.Wait()
		silent(t, g, 10*time.Second) // waits for the other Recv
		cancel()
		require.ErrorIs(t, <-waits, context.Canceled)
		take(t, g, 1)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := g.Recv(ended)
		require.ErrorIs(t, err, context.Canceled)
		closeTwice(t, g)
	})
}

func TestMessagesEndWithTheReason(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		deliver(p, id, 0, 0, 1, 2)
		drop(p, id, 2)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		n := 0
		for m, err := range g.Messages(t.Context()) {
			if n == 3 {
				require.ErrorIs(t, err, persistent.ErrGroupNotFound)
				n++
				continue
			}
			require.NoError(t, err)
			require.EqualValues(t, n, m.Event.Number)
			n++
		}
		require.Equal(t, 4, n)
		closeTwice(t, g)
	})
}

func TestCloseEndsAWaitingRecv(t *testing.T) {
	for name, play := range map[string]func(t *testing.T, p *scripted.Peer){
		"joined": func(t *testing.T, p *scripted.Peer) { confirmJoin(t, p); replyToPings(p) },
		"joining again": func(t *testing.T, p *scripted.Peer) {
			if p.Number == 1 {
				confirmJoin(t, p)
				return
			}
			scripted.Drain(p)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runScript(t, func(p *scripted.Peer) { play(t, p) }, func(t *testing.T, c *eventstore.Client) {
				g := join(t, c, persistent.Config{})
				done := make(chan error)
				for range 3 {
					go func() {
						_, err := g.Recv(context.Background())
						done <- err
					}()
				}
				time.Sleep(time.Second)
				closeTwice(t, g)
				for range 3 {
					require.ErrorIs(t, <-done, eventstore.ErrClosed)
				}
			})
		})
	}
}

// Close waits until the server has received the last acknowledgements, at most for a limited time.
func TestCloseSaysWhenAcksMayBeLost(t *testing.T) {
	t.Run("no reply", func(t *testing.T) {
		runScript(t, func(p *scripted.Peer) {
			id := confirmJoin(t, p)
			deliver(p, id, 0, 1)
			wantAcks(t, p, id, 1)
			p.Want(messages.UnsubscribeFromStream)
			scripted.Drain(p)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{AckAfter: time.Second})
			require.NoError(t, g.Ack(t.Context(), take(t, g, 1)...))
			start := time.Now()
			err := g.Close()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "the last acks may be lost")
			require.Equal(t, 2*time.Second, time.Since(start))
			require.NoError(t, g.Close())
		})
	})
	t.Run("the connection is lost", func(t *testing.T) {
		runScript(t, func(p *scripted.Peer) {
			if p.Number > 1 {
				replyToPings(p) // the second connection replies to pings, but the acks were sent on the first
				return
			}
			id := confirmJoin(t, p)
			deliver(p, id, 0, 1)
			p.Want(messages.PersistentSubscriptionAckEvents)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{AckAfter: time.Second})
			require.NoError(t, g.Ack(t.Context(), take(t, g, 1)...))
			require.ErrorIs(t, g.Close(), eventstore.ErrConnectionLost)
		})
	})
	t.Run("nothing to lose", func(t *testing.T) {
		runScript(t, func(p *scripted.Peer) {
			deliver(p, confirmJoin(t, p), 0, 1)
			scripted.Drain(p)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{})
			take(t, g, 1)
			start := time.Now()
			closeTwice(t, g)
			require.Zero(t, time.Since(start))
		})
	})
}

func TestAClosedClientEndsTheSubscription(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		deliver(p, confirmJoin(t, p), 0, 1)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		m := take(t, g, 1)
		require.NoError(t, c.Close())
		require.ErrorIs(t, g.Ack(t.Context(), m...), eventstore.ErrClosed)
		_, err := g.Recv(t.Context())
		require.ErrorIs(t, err, eventstore.ErrClosed)
		closeTwice(t, g)
	})
}
