package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// The event takes longer to arrive than the heartbeats of both sides and both protocols allow.
const (
	slowEventSize = 900_000
	slowEventTime = 24 * time.Second
	slowRate      = slowEventSize / int(slowEventTime/time.Second)
)

// slowLink is a client whose link to the server is slow.
type slowLink struct {
	*eventstore.Client
	server *eventstoretest.Server
}

// overSlowLinks runs a test with each protocol.
func overSlowLinks(t *testing.T, timeout time.Duration, test func(t *testing.T, c slowLink)) {
	urls := map[string]func(*eventstoretest.Server) string{"TCP": (*eventstoretest.Server).URL, "gRPC": (*eventstoretest.Server).GRPCURL}
	for name, url := range urls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// Like a real network, this one takes a whole reply, which keeps arriving after its call was canceled.
				network := memnet.New(memnet.WithBuffer(4 * slowEventSize))
				srv := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.OnNetwork(network))
				c, err := eventstore.Connect(t.Context(), url(srv), eventstore.WithDialer(srv.Dial), eventstore.WithTimeout(timeout))
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				srv.SlowReads(slowRate)
				defer srv.SlowReads(0)
				test(t, slowLink{c, srv})
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}

// inTime returns a context that ends a call which makes no progress.
func inTime(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// appendLarge bypasses the slow link.
func (c slowLink) appendLarge(t *testing.T, size int) {
	direct, err := eventstore.Connect(t.Context(), c.server.DirectURL(), eventstore.WithDialer(c.server.Dial))
	require.NoError(t, err)
	_, err = direct.Append(t.Context(), "s", eventstore.NoStream, large(size))
	require.NoError(t, errors.Join(err, direct.Close()))
}

func (c slowLink) subscribe(t *testing.T, stream string, from eventstore.Checkpoint) *subscription.Subscription {
	s, err := subscription.Open(inTime(t), c.Client, subscription.Config{Stream: stream, From: from})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

func receiveLarge(t *testing.T, s *subscription.Subscription) {
	for {
		e, err := s.Recv(inTime(t))
		require.NoError(t, err)
		if e.Event.Stream == "s" {
			require.Len(t, e.Event.Data, slowEventSize)
			return
		}
	}
}

func (c slowLink) handleLarge(t *testing.T) {
	ctx, stop := context.WithCancel(inTime(t))
	defer stop()
	var sizes []int
	cfg := listener.Config{Name: "l", Stream: eventstore.AllStreams, Where: eventstore.EventTypePrefix("large")}
	cfg.OnCaughtUp = func(context.Context) { stop() }
	l, err := listener.New(c.Client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
		sizes = append(sizes, len(e.Event.Data))
		return nil
	})
	require.NoError(t, err)
	require.NoError(t, l.Run(ctx))
	require.Equal(t, []int{slowEventSize}, sizes)
}

func TestALargeEventArrivesLiveOverASlowLink(t *testing.T) {
	for _, stream := range []string{"s", eventstore.AllStreams} {
		t.Run(stream, func(t *testing.T) {
			overSlowLinks(t, time.Minute, func(t *testing.T, c slowLink) {
				live := c.subscribe(t, stream, eventstore.End)
				c.appendLarge(t, slowEventSize)
				receiveLarge(t, live)

				time.Sleep(time.Minute) // over gRPC, a quiet subscription checks whether it has missed an event
				e, err := c.LastEvent(inTime(t), "s")
				require.NoError(t, err)
				require.Len(t, e.Event.Data, slowEventSize)
			})
		})
	}
}

func TestASubscriptionCatchesUpWithALargeEventOverASlowLink(t *testing.T) {
	// Over gRPC, only the last event itself tells where $all ends.
	for stream, needed := range map[string]time.Duration{"s": slowEventTime, eventstore.AllStreams: 3 * slowEventTime} {
		t.Run(stream, func(t *testing.T) {
			overSlowLinks(t, time.Minute, func(t *testing.T, c slowLink) {
				c.appendLarge(t, slowEventSize)
				begun := time.Now()
				receiveLarge(t, c.subscribe(t, stream, eventstore.Start))
				require.Less(t, time.Since(begun), needed+slowEventTime/2)
			})
		})
	}
}

func TestAListenerHandlesALargeEventOverASlowLink(t *testing.T) {
	t.Run("before a small event", func(t *testing.T) {
		overSlowLinks(t, time.Minute, func(t *testing.T, c slowLink) {
			c.appendLarge(t, slowEventSize)
			_, err := c.Append(inTime(t), "later", eventstore.NoStream, numbered(1))
			require.NoError(t, err)
			begun := time.Now()
			c.handleLarge(t)
			require.Less(t, time.Since(begun), slowEventTime+slowEventTime/2, "it is downloaded once")
		})
	})
	// Over gRPC, each question about the end of $all downloads the event again.
	t.Run("at the end of the log", func(t *testing.T) {
		overSlowLinks(t, 6*slowEventTime, func(t *testing.T, c slowLink) {
			c.appendLarge(t, slowEventSize)
			c.handleLarge(t)
		})
	})
}

// The message must arrive and be answered within the default message timeout of 30 seconds.
func TestAWorkerGetsALargeMessageOverASlowLink(t *testing.T) {
	overSlowLinks(t, time.Minute, func(t *testing.T, c slowLink) {
		c.appendLarge(t, slowEventSize)
		settings := persistent.DefaultSettings()
		settings.From = eventstore.Start
		begun := time.Now()
		worker, err := persistent.CreateAndJoin(inTime(t), c.Client, persistent.Config{Stream: "s", Group: "g"}, settings)
		require.NoError(t, err)
		defer func() { require.NoError(t, worker.Close()) }()
		m, err := worker.Recv(inTime(t))
		require.NoError(t, err)
		require.Len(t, m.Event.Data, slowEventSize)
		require.Less(t, time.Since(begun), settings.MessageTimeout)
	})
}

// The reply keeps arriving after its call has ended, and the replies to probes wait behind it.
func TestAReplyThatNobodyWantsKeepsTheConnection(t *testing.T) {
	overSlowLinks(t, 7*time.Second, func(t *testing.T, c slowLink) {
		c.appendLarge(t, 2*slowEventSize)
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.LastEvent(short, "s")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(3 * slowEventTime)
		require.NoError(t, c.Ping(inTime(t)))
	})
}

func TestAQuietSubscriptionLeavesASlowLinkFree(t *testing.T) {
	for _, stream := range []string{"s", eventstore.AllStreams} {
		t.Run(stream, func(t *testing.T) {
			overSlowLinks(t, time.Minute, func(t *testing.T, c slowLink) {
				live := c.subscribe(t, stream, eventstore.End)
				c.appendLarge(t, slowEventSize)
				receiveLarge(t, live)
				slowSeconds := 0
				for end := time.Now().Add(4 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
					begun := time.Now()
					require.NoError(t, c.Ping(t.Context()))
					slowSeconds += int(time.Since(begun) / time.Second)
				}
				require.LessOrEqual(t, slowSeconds, 30, "the time in which other calls waited")
			})
		})
	}
}
