package persistent_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// count is first, first+1, ...
func count(first, n int) (all []int) {
	for i := range n {
		all = append(all, first+i)
	}
	return all
}

func TestAcksGoTogether(t *testing.T) {
	// Each case acknowledges events one after the other. The server requires that they arrive in these frames.
	tests := map[string]struct {
		cfg    persistent.Config
		sends  int // events, first
		use    func(t *testing.T, g *persistent.Subscription)
		frames [][]int
		within time.Duration // until the last frame, in virtual time
	}{
		"by count": {persistent.Config{Window: 100, AckEvery: 3, AckAfter: time.Second}, 7, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			for _, m := range take(t, g, count(0, 7)...) {
				require.NoError(t, g.Ack(t.Context(), m))
			}
		}, [][]int{{0, 1, 2}, {3, 4, 5}, {6}}, time.Second},
		"by count, the default": {persistent.Config{Window: 4, AckAfter: time.Second}, 4, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			for _, m := range take(t, g, count(0, 4)...) {
				require.NoError(t, g.Ack(t.Context(), m))
			}
		}, [][]int{{0, 1}, {2, 3}}, 0},
		"by time": {persistent.Config{Window: 100, AckAfter: time.Second}, 2, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			require.NoError(t, g.Ack(t.Context(), take(t, g, 0)...))
			time.Sleep(500 * time.Millisecond)
			require.NoError(t, g.Ack(t.Context(), take(t, g, 1)...))
			require.Equal(t, 2, g.Stats().Queued)
		}, [][]int{{0, 1}}, time.Second},
		"when the window is used up and Recv waits": {persistent.Config{Window: 4, AckEvery: 4, AckAfter: 20 * time.Second}, 4, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			all := take(t, g, count(0, 4)...)
			require.NoError(t, g.Ack(t.Context(), all[:2]...))
			synctest.Wait()
			require.Equal(t, 2, g.Stats().Queued)
			silent(t, g, time.Second)
			require.Zero(t, g.Stats().Queued)
			require.Equal(t, 2, g.Stats().InFlight)
		}, [][]int{{0, 1}}, 0},
		"while Recv waits with a window that is used up": {persistent.Config{Window: 4, AckEvery: 4, AckAfter: 20 * time.Second}, 4, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			all := take(t, g, count(0, 4)...)
			time.AfterFunc(time.Second, func() { _ = g.Ack(t.Context(), all[2]) })
			silent(t, g, 2*time.Second)
			require.Zero(t, g.Stats().Queued)
			require.Equal(t, 3, g.Stats().InFlight)
		}, [][]int{{2}}, time.Second},
		"with Close": {persistent.Config{Window: 100, AckAfter: 20 * time.Second}, 2, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			require.NoError(t, g.Ack(t.Context(), take(t, g, 0, 1)...))
			require.NoError(t, g.Close())
		}, [][]int{{0, 1}}, 0},
		"no more than 2,000 in a frame": {persistent.Config{Window: 10_000, AckEvery: 10_000}, 4500, func(t *testing.T, g *persistent.Subscription) {
			t.Helper()
			require.NoError(t, g.Ack(t.Context(), take(t, g, count(0, 4500)...)...))
		}, [][]int{count(0, 2000), count(2000, 2000), count(4000, 500)}, 0},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			runScript(t, func(p *scripted.Peer) {
				id := confirmJoin(t, p)
				start := time.Now()
				deliver(p, id, 0, count(0, tt.sends)...)
				for _, frame := range tt.frames {
					wantAcks(t, p, id, frame...)
				}
				if d := time.Since(start); d > tt.within {
					t.Errorf("the last frame came after %v", d)
				}
				replyToPings(p)
			}, func(t *testing.T, c *eventstore.Client) {
				g := join(t, c, tt.cfg)
				tt.use(t, g)
				time.Sleep(2 * time.Second)
				closeTwice(t, g)
				require.Zero(t, g.Stats().Queued)
				require.Zero(t, g.Stats().Stale)
			})
		})
	}
}

// An acknowledgement has the ID of the link, if there is one, also when the event of the link does not exist. For a
// replayed message it has the ID of the parked link.
func TestAcksGoByTheOriginal(t *testing.T) {
	target := messages.EventRecord{Stream: "t", Number: 9, ID: eventID(9), Type: "t"}
	link := func(n int, stream string) []byte {
		r := messages.EventRecord{Stream: stream, Number: int64(n), ID: eventID(n), Type: "$>", Data: []byte("9@t")}
		return r.AppendTo(nil)
	}
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		for _, body := range [][]byte{
			messages.AppendPersistentEvent(nil, target.AppendTo(nil), link(1, stream), 0),
			messages.AppendPersistentEvent(nil, nil, link(2, stream), 0),
			messages.AppendPersistentEvent(nil, target.AppendTo(nil), link(3, "$persistentsubscription-orders::billing-parked"), 0),
			messages.AppendPersistentEvent(nil, link(4, stream), nil, 0), // raw links
		} {
			p.SendRequest(id, messages.Raw(messages.PersistentSubscriptionStreamEventAppeared, body))
		}
		wantAcks(t, p, id, 1, 2, 3, 4)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		all := take(t, g, 1, 2, 3, 4)
		require.Equal(t, eventID(9), all[0].Event.ID)
		require.Nil(t, all[1].Event)
		require.NoError(t, g.Ack(t.Context(), all...))
		time.Sleep(time.Second)
		closeTwice(t, g)
	})
}

func TestNacks(t *testing.T) {
	long := strings.Repeat("ä", 3000) // 6,000 bytes
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		deliver(p, id, 0, count(0, 6)...)
		wantNaks(t, p, id, messages.NakPark, "why", 0, 1)
		wantNaks(t, p, id, messages.NakRetry, "", 2)
		wantNaks(t, p, id, messages.NakSkip, long[:4096], 3)
		wantNaks(t, p, id, messages.NakStop, "a", 4)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{})
		all := take(t, g, count(0, 6)...)
		require.NoError(t, g.Nack(t.Context(), persistent.ActionPark, "why", all[:2]...))
		require.NoError(t, g.Nack(t.Context(), persistent.ActionRetry, "", all[2]))
		require.NoError(t, g.Nack(t.Context(), persistent.ActionSkip, long, all[3]))
		require.NoError(t, g.Nack(t.Context(), persistent.ActionStop, "a\xff", all[4]))
		require.ErrorIs(t, g.Nack(t.Context(), 0, "", all[5]), eventstore.ErrArgument)
		require.ErrorIs(t, g.Nack(t.Context(), 5, "", all[5]), eventstore.ErrArgument)
		require.NoError(t, g.Nack(t.Context(), persistent.ActionPark, ""), "an empty reason")
		require.Equal(t, 1, g.Stats().InFlight)
		require.EqualValues(t, 5, g.Stats().Nacked)
		closeTwice(t, g)
	})
}

// A message is acked or nacked only once.
func TestAnswersAreGivenOnce(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		deliver(p, id, 0, 0, 1, 2)
		if f := p.Next(); f.Command == messages.ConnectToPersistentSubscription { // the other consumer
			confirm(p, f.ID)
		}
		wantNaks(t, p, id, messages.NakSkip, "", 1)
		wantAcks(t, p, id, 0, 2)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g, other := join(t, c, persistent.Config{AckAfter: time.Second}), join(t, c, persistent.Config{})
		all := take(t, g, 0, 1, 2)
		require.NoError(t, g.Ack(t.Context(), all[0]))
		require.NoError(t, g.Nack(t.Context(), persistent.ActionSkip, "", all[1]))
		err := g.Ack(t.Context(), all...) // only the third can be acknowledged
		var stale *persistent.StaleError
		require.ErrorAs(t, err, &stale)
		require.Equal(t, all[:2], stale.Messages)
		require.ErrorContains(t, err, "stale message: 2 already acked or nacked")
		require.ErrorIs(t, other.Ack(t.Context(), all...), eventstore.ErrArgument)
		require.ErrorIs(t, g.Ack(t.Context(), nil), eventstore.ErrArgument)
		require.NoError(t, g.Ack(t.Context()))
		time.Sleep(time.Second)
		closeTwice(t, g)
		closeTwice(t, other)
	})
}

func TestRetryAfter(t *testing.T) {
	t.Run("in time", func(t *testing.T) {
		runScript(t, func(p *scripted.Peer) {
			id := confirmJoin(t, p)
			start := time.Now()
			deliver(p, id, 0, 0, 1, 2)
			wantNaks(t, p, id, messages.NakRetry, "now", 2)
			for i, at := range []time.Duration{5 * time.Second, 27 * time.Second} { // the second is before the timeout
				wantNaks(t, p, id, messages.NakRetry, "later", i)
				if d := time.Since(start); d != at {
					t.Errorf("nak %d came after %v", i, d)
				}
			}
			replyToPings(p)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{})
			all := take(t, g, 0, 1, 2)
			require.ErrorIs(t, g.RetryAfter(t.Context(), 30*time.Second, "", all[2]), eventstore.ErrArgument)
			require.ErrorIs(t, g.RetryAfter(t.Context(), -1, "", all[2]), eventstore.ErrArgument)
			require.NoError(t, g.RetryAfter(t.Context(), 0, "now", all[2]))
			require.NoError(t, g.RetryAfter(t.Context(), 5*time.Second, "later", all[0]))
			require.ErrorIs(t, g.Ack(t.Context(), all[0]), persistent.ErrStale)
			require.Equal(t, 2, g.Stats().InFlight, "a delayed message stays in the window")
			time.Sleep(20 * time.Second)
			require.NoError(t, g.RetryAfter(t.Context(), 20*time.Second, "later", all[1]))
			time.Sleep(20 * time.Second)
			require.Zero(t, g.Stats().InFlight)
			closeTwice(t, g)
		})
	})
	t.Run("at once with Close", func(t *testing.T) {
		runScript(t, func(p *scripted.Peer) {
			id := confirmJoin(t, p)
			deliver(p, id, 0, 0)
			wantNaks(t, p, id, messages.NakRetry, "later", 0)
			replyToPings(p)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{})
			require.NoError(t, g.RetryAfter(t.Context(), 5*time.Second, "later", take(t, g, 0)...))
			closeTwice(t, g)
		})
	})
	t.Run("not on another connection", func(t *testing.T) {
		runScript(t, func(p *scripted.Peer) {
			id := confirmJoin(t, p)
			if p.Number == 1 {
				deliver(p, id, 0, 0)
				time.Sleep(time.Second)
				return
			}
			deliver(p, id, 1, 0)
			wantAcks(t, p, id, 0) // and no nack before it
			replyToPings(p)
		}, func(t *testing.T, c *eventstore.Client) {
			g := join(t, c, persistent.Config{})
			require.NoError(t, g.RetryAfter(t.Context(), 3*time.Second, "later", take(t, g, 0)...))
			m := take(t, g, 0)
			time.Sleep(5 * time.Second)
			require.NoError(t, g.Ack(t.Context(), m...))
			time.Sleep(time.Second)
			closeTwice(t, g)
		})
	})
}

// When no message of a full window is acknowledged or given back, this is reported once.
func TestAFullWindowIsReported(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		deliver(p, id, 0, 0, 1, 2)
		wantAcks(t, p, id, 0)
		deliver(p, id, 0, 3)
		wantAcks(t, p, id, 1)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		var reported notices
		g := join(t, c, persistent.Config{Window: 3, OnNotice: func(n persistent.Notice) {
			reported.add(n)
			if n.Kind == persistent.NoticeWindowFull {
				require.Equal(t, 3, n.InFlight)
			}
		}})
		all := take(t, g, 0, 1, 2)
		silent(t, g, 29*time.Second)
		require.Equal(t, notices{"Joined"}, reported)
		silent(t, g, 10*time.Minute)
		require.Equal(t, notices{"Joined", "WindowFull"}, reported)
		require.NoError(t, g.Ack(t.Context(), all[0]))
		take(t, g, 3)
		silent(t, g, time.Minute)
		require.Equal(t, notices{"Joined", "WindowFull", "WindowFull"}, reported)
		require.NoError(t, g.Ack(t.Context(), all[1]))
		silent(t, g, 10*time.Minute)
		require.Len(t, reported, 3, "the window has room")
		closeTwice(t, g)
	})
}

// Messages that the server has taken back after their timeout do not stay in the window.
func TestTimedOutMessagesDoNotFillTheWindow(t *testing.T) {
	runScript(t, func(p *scripted.Peer) {
		id := confirmJoin(t, p)
		for retries := range int32(5) {
			deliver(p, id, retries, 0, 1)
			time.Sleep(30 * time.Second)
		}
		wantAcks(t, p, id, 0, 1)
		replyToPings(p)
	}, func(t *testing.T, c *eventstore.Client) {
		g := join(t, c, persistent.Config{Window: 2, AckEvery: 2})
		var all []*persistent.Message
		for retries := range 5 {
			all = take(t, g, 0, 1)
			require.Equal(t, retries, all[1].Retries)
			require.Equal(t, 2, g.Stats().InFlight)
		}
		require.NoError(t, g.Ack(t.Context(), all...))
		time.Sleep(time.Minute)
		require.Zero(t, g.Stats().InFlight)
		closeTwice(t, g)
	})
}
