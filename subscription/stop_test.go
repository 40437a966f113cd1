package subscription_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/subscribe"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// A subscription is stopped at every point of a run, in each way. What it has delivered and what a second subscription
// delivers from its checkpoint must together be each event once.
//
// The points are each frame, notice and event, and an instant within each wait. The seed chooses the numbers of
// events, the page size and the buffer.
func TestAStopAtAnyPointLosesNothing(t *testing.T) {
	for seed := range faultnet.Seeds(t, 1) {
		for _, scenario := range stopScenarios {
			t.Run(fmt.Sprintf("seed %d, %s", seed, scenario.name), func(t *testing.T) {
				t.Parallel()
				for _, way := range waysToStop {
					point := 1
					for stopAndResume(t, seed, scenario, way, point) {
						point++
					}
					require.Greater(t, point, 10, "a run has more points than that")
				}
			})
		}
	}
}

type stopScenario struct {
	name          string
	config        subscription.Config
	serverFilters bool
	isRecreated   bool // the stream was soft-deleted, and becomes readable some time after its first new events
	isDeleted     bool // the stream is soft-deleted when the subscription begins
}

var stopScenarios = []stopScenario{
	{name: "stream", config: subscription.Config{Stream: "order-1"}},
	{name: "recreated stream", config: subscription.Config{Stream: "order-1"}, isRecreated: true},
	{name: "deleted stream", config: subscription.Config{Stream: "order-1"}, isDeleted: true},
	{name: "the client filters", config: ordersInAll},
	{name: "the server filters", config: ordersInAll, serverFilters: true},
}

var ordersInAll = subscription.Config{Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("order-")}

// wayToStop either ends the subscription for good, or only the context of one Recv.
type wayToStop struct {
	name string
	stop func(*stopTrial)
}

var waysToStop = []wayToStop{
	{"Close", func(r *stopTrial) { r.close() }},
	{"Close in another goroutine", func(r *stopTrial) { go r.close() }},
	{"Close of the client", func(r *stopTrial) { go func() { _ = r.client.Close() }() }},
	{"cancel", func(r *stopTrial) { r.cancel() }},
	{"deadlines", func(r *stopTrial) {
		r.isPolling.Store(true)
		r.cancel()
	}},
}

const (
	trialTime    = 3 * time.Second
	pollDeadline = 70 * time.Millisecond
)

// stopTrial is one run of a subscription.
type stopTrial struct {
	t      *testing.T
	server *eventstoretest.Server
	writer *eventstore.Client
	client *eventstore.Client
	sub    *subscription.Subscription

	written   []int64 // the numbers of the events that must be delivered
	delivered []int64

	cancel    context.CancelFunc
	isPolling atomic.Bool
	closedAt  atomic.Pointer[time.Time]
}

// stopAndResume makes one trial, and reports whether its run has reached the point.
func stopAndResume(t *testing.T, seed uint64, scenario stopScenario, way wayToStop, point int) (isReached bool) {
	synctest.Test(t, func(t *testing.T) {
		defer func() {
			if t.Failed() {
				t.Logf("stopped by %s at point %d", way.name, point)
			}
		}()

		random := rand.New(rand.NewPCG(seed, 0))
		r := newStopTrial(t, scenario, random)

		var passed atomic.Int64
		atPoint := func() {
			if passed.Add(1) == int64(point) {
				way.stop(r)
			}
		}

		cfg := scenario.config
		cfg.PageSize = 3 + random.IntN(4)
		if scenario.serverFilters {
			cfg.PageSize = 0 // small pages would need many requests for the events in between
		}
		cfg.Buffer = 2 + random.IntN(6)
		r.run(cfg, random, atPoint)
		isReached = passed.Load() >= int64(point)

		cfg.From = r.sub.Checkpoint()
		r.resume(cfg)
		require.Equal(t, r.written, r.delivered, "resumed at %v", cfg.From)
	})
	return isReached
}

// newStopTrial starts a server, and stores the events that precede the subscription.
func newStopTrial(t *testing.T, scenario stopScenario, random *rand.Rand) *stopTrial {
	dialect := server.Dialect{Filtered: scenario.serverFilters}
	srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
	quiet := eventstore.WithLogger(slog.New(slog.DiscardHandler))
	r := &stopTrial{t: t, server: srv, writer: srv.Client(t, quiet), client: srv.Client(t, quiet)}

	if scenario.isRecreated || scenario.isDeleted {
		r.append("order-1", 2)
		_, err := r.writer.Delete(t.Context(), "order-1", eventstore.Any)
		require.NoError(t, err)
	}
	if scenario.isDeleted {
		return r
	}

	r.writeOrders(4 + random.IntN(4))
	if scenario.isRecreated {
		r.hideStreamFor(200 * time.Millisecond)
	}
	return r
}

// append returns the number of the last event.
func (r *stopTrial) append(stream string, count int) int64 {
	events := make([]eventstore.EventData, count)
	for i := range events {
		events[i].Type = "placed"
	}
	result, err := r.writer.Append(r.t.Context(), stream, eventstore.Any, events)
	require.NoError(r.t, err)
	return int64(result.Last)
}

// writeOrders appends events that the subscription must deliver, and then others that its filter excludes.
func (r *stopTrial) writeOrders(count int) {
	last := r.append("order-1", count)
	for number := last - int64(count) + 1; number <= last; number++ {
		r.written = append(r.written, number)
	}
	r.append("click-1", 2)
}

// hideStreamFor answers reads as a real server does between the append that recreates a stream and its metadata.
func (r *stopTrial) hideStreamFor(d time.Duration) {
	readable := time.Now().Add(d)
	page := messages.StreamPage{Result: messages.ReadStreamNoStream, Next: -1, Last: r.written[len(r.written)-1], EndOfStream: true}
	r.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.ReadStreamEventsForwardCompleted && time.Now().Before(readable) {
			return eventstoretest.Replace(f.Command, page.AppendTo(nil))
		}
		return eventstoretest.Pass
	})
}

func (r *stopTrial) close() {
	now := time.Now()
	r.closedAt.Store(&now)
	_ = r.sub.Close()
}

// run opens the subscription, and receives until it ends or trialTime is over.
func (r *stopTrial) run(cfg subscription.Config, random *rand.Rand, atPoint func()) {
	stored := len(r.written)
	cfg.OnNotice = func(n subscription.Notice) {
		if n.Kind == subscription.NoticeCaughtUp {
			require.GreaterOrEqual(r.t, len(r.delivered), stored, "NoticeCaughtUp came before the stored events")
		}
		atPoint()
	}

	var err error
	r.sub, err = subscription.Open(r.t.Context(), r.client, cfg)
	require.NoError(r.t, err)
	defer func() { require.NoError(r.t, r.sub.Close()) }()

	first, cancel := context.WithTimeout(r.t.Context(), trialTime)
	defer cancel()
	r.cancel = cancel

	removeInterceptor := r.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if isOfSubscription(f.Command) {
			atPoint()
		}
		return eventstoretest.Pass
	})
	defer removeInterceptor()

	var others sync.WaitGroup
	others.Go(func() { r.disturb(random, atPoint) })
	defer others.Wait()

	r.receive(first, atPoint)
}

// isOfSubscription tells the frames of a subscription from those of appends, logins and heartbeats.
func isOfSubscription(command messages.Command) bool {
	name := command.String()
	isPushed := command == messages.StreamEventAppeared || command == messages.CheckpointReached
	return isPushed || strings.Contains(name, "Subscri") || strings.Contains(name, "Read")
}

// disturb writes live events, and then more of them while the connection is lost.
func (r *stopTrial) disturb(random *rand.Rand, atPoint func()) {
	time.Sleep(100 * time.Millisecond)
	atPoint()

	time.Sleep(time.Second)
	r.writeOrders(2 + random.IntN(4))

	time.Sleep(100 * time.Millisecond)
	atPoint()
	r.server.Cut()
	r.writeOrders(2 + random.IntN(4))
}

// receive calls Recv with the first context, and after its end with new ones.
func (r *stopTrial) receive(first context.Context, atPoint func()) {
	end := time.Now().Add(trialTime)
	for time.Now().Before(end) {
		timeout := time.Until(end)
		if r.isPolling.Load() {
			timeout = pollDeadline
		}
		parent := first
		if first.Err() != nil {
			parent = context.WithoutCancel(first)
		}
		ctx, cancel := context.WithTimeout(parent, timeout)

		e, err := r.sub.Recv(ctx)
		isStopped := ctx.Err() != nil && errors.Is(err, ctx.Err())
		cancel()

		switch {
		case err == nil:
			r.delivered = append(r.delivered, e.Event.Number)
			atPoint()
		case !isStopped:
			require.ErrorIs(r.t, err, eventstore.ErrClosed)
			if closedAt := r.closedAt.Load(); closedAt != nil {
				require.Zero(r.t, time.Since(*closedAt), "the time for which Recv went on after Close")
			}
			return
		}
	}
}

// resume receives all events from cfg.From on.
func (r *stopTrial) resume(cfg subscription.Config) {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
	defer cancel()

	sub, err := subscription.Open(ctx, r.writer, cfg)
	require.NoError(r.t, err)
	defer func() { require.NoError(r.t, sub.Close()) }()

	for e, err := range sub.Events(ctx) {
		if err != nil {
			require.ErrorIs(r.t, err, context.DeadlineExceeded)
			return
		}
		r.delivered = append(r.delivered, e.Event.Number)
	}
}

// No callback runs between two events of a page, so only a real race puts Close there.
func TestCloseWithinAPageLeavesTheCheckpointAtTheLastEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		const stored = 1000
		write(t, c, "s", 0, stored)

		for range 100 {
			var reported notices
			s, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "s", PageSize: stored, OnNotice: reported.add})
			require.NoError(t, err)

			var received atomic.Int64
			go func() {
				for received.Load() == 0 {
					runtime.Gosched()
				}
				_ = s.Close()
			}()
			for _, err := range s.Events(t.Context()) {
				if err == nil {
					received.Add(1)
				}
			}

			require.Equal(t, eventstore.After(received.Load()-1), s.Checkpoint())
			if received.Load() < stored {
				require.Empty(t, reported)
			}
		}
	})
}

// requireCloseEndsRecv closes s while Recv has been waiting for some time, and requires that it returns at once.
func requireCloseEndsRecv(t *testing.T, s *subscription.Subscription, after time.Duration) {
	t.Helper()
	start := time.Now()
	time.AfterFunc(after, func() { _ = s.Close() })

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := s.Recv(ctx)
	require.ErrorIs(t, err, eventstore.ErrClosed)
	require.Equal(t, after, time.Since(start))
}

func TestCloseEndsTheBackoffAfterADrop(t *testing.T) {
	dropped, err := proto.Marshal(&pb.SubscriptionDropped{Reason: pb.SubscriptionDropped_Unsubscribed.Enum()})
	require.NoError(t, err)

	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		s, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "s"})
		require.NoError(t, err)
		silent(t, s)

		srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.StreamEventAppeared {
				return eventstoretest.Replace(messages.SubscriptionDropped, dropped)
			}
			return eventstoretest.Pass
		})
		write(t, c, "s", 0, 1)
		requireCloseEndsRecv(t, s, time.Millisecond)
	})
}

// openStrict opens a subscription as a listener does.
func openStrict(t *testing.T, c *eventstore.Client, stream string) *subscription.Subscription {
	t.Helper()
	strict := subscribe.Options{Verifier: new(history.Verifier)}
	s, err := subscribe.Open(t.Context(), c, subscription.Config{Stream: stream}, strict)
	require.NoError(t, err)
	return s
}

func TestCloseEndsTheWaitForAShortStream(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		p.Original.Write(t, "s", restore.Texts("old", 3)...)
		s := openStrict(t, p.Client, "s")
		drain(t, s)

		p.Restore()
		requireCloseEndsRecv(t, s, 5*time.Second+time.Millisecond)
	})
}

func TestCloseEndsTheCheckOfAnEpoch(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, []eventstore.EventData{
			{Type: "emitted", Metadata: []byte(`{"$v":"1:-1:1:4"}`)},
			{Type: "emitted", Metadata: []byte(`{"$v":"1:2:2:4"}`)},
		})
		require.NoError(t, err)
		s := openStrict(t, c, "s")
		_, err = s.Recv(t.Context())
		require.NoError(t, err)

		srv.Pause()
		defer srv.Resume()
		requireCloseEndsRecv(t, s, time.Second)
	})
}

// The server refuses a read at the moment when the context of Recv is canceled. Here a callback cancels it.
func TestAStopDoesNotMakeATemporaryErrorPermanent(t *testing.T) {
	failed := messages.StreamPage{Result: messages.ReadStreamError, Error: "the disk is slow"}

	bubble(t, func(t *testing.T, srv *eventstoretest.Server, writer *eventstore.Client) {
		write(t, writer, "s", 0, 3)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := srv.Client(t, eventstore.WithHooks(cancelAtCallEnd(cancel)))
		s, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "s"})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()

		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadStreamEventsForwardCompleted {
				return eventstoretest.Replace(f.Command, failed.AppendTo(nil))
			}
			return eventstoretest.Pass
		})
		_, err = s.Recv(ctx)
		require.ErrorIs(t, err, context.Canceled)

		remove()
		want(t, s, 0, 3)
	})
}

func TestShortDeadlinesDoNotShortenTheBackoff(t *testing.T) {
	failed := messages.StreamPage{Result: messages.ReadStreamError, Error: "the disk is slow"}

	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, "s", 0, 3)
		s, err := subscription.Open(t.Context(), c, subscription.Config{Stream: "s"})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()

		var reads atomic.Int64
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadStreamEventsForwardCompleted {
				return eventstoretest.Pass
			}
			reads.Add(1)
			return eventstoretest.Replace(f.Command, failed.AppendTo(nil))
		})
		for range 10 * time.Second / pollDeadline {
			ctx, cancel := context.WithTimeout(t.Context(), pollDeadline)
			_, err := s.Recv(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		require.InDelta(t, 9, reads.Load(), 3, "the backoff doubles from about 50 ms")

		remove()
		want(t, s, 0, 3)
	})
}

// cancelAtCallEnd is a hook that cancels a context when the reply to a read has arrived.
type cancelAtCallEnd context.CancelFunc

func (cancel cancelAtCallEnd) OnCallEnd(info eventstore.CallEndInfo) {
	if info.Command == messages.ReadStreamEventsForward {
		cancel()
	}
}
