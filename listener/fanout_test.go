package listener_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// runFanout runs f and returns when the server has confirmed the subscription. stop ends Run and returns its error.
func runFanout(t *testing.T, f *listener.Fanout) (stop func() error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1) // the result of Run
	ready := f.Attach(listener.AttachOptions{})
	go func() { done <- f.Run(ctx) }()
	require.NoError(t, ready.Ready(ctx))
	require.NoError(t, ready.Close())
	return func() error {
		cancel()
		return <-done
	}
}

// fanOut returns a fan-out that follows the stream s until the test ends.
func fanOut(t *testing.T, c *eventstore.Client, change ...func(*listener.FanoutConfig)) *listener.Fanout {
	t.Helper()
	cfg := listener.FanoutConfig{Stream: "s"}
	for _, f := range change {
		f(&cfg)
	}
	f, err := listener.NewFanout(c, cfg)
	require.NoError(t, err)
	stop := runFanout(t, f)
	t.Cleanup(func() { require.NoError(t, stop()) })
	return f
}

// requireEvents receives events with these numbers, in order.
func requireEvents(t *testing.T, c *listener.Consumer, first, count int) {
	t.Helper()
	for i := first; i < first+count; i++ {
		e, err := c.Recv(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, i, e.Event.Number)
		require.Equal(t, fmt.Sprint(i), string(e.Event.Data))
		require.Equal(t, eventstore.After(int64(i)), c.Checkpoint())
	}
}

// requireNoEvent requires that no event arrives within a second.
func requireNoEvent(t *testing.T, c *listener.Consumer) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	e, err := c.Recv(ctx)
	require.ErrorIs(t, err, context.DeadlineExceeded, "%v", e)
}

// requireEnded requires that the consumer has ended with this error, and returns it each time.
func requireEnded(t *testing.T, c *listener.Consumer, cause error) {
	t.Helper()
	for range 2 {
		_, err := c.Recv(t.Context())
		require.ErrorIs(t, err, cause)
		require.ErrorContains(t, err, `fan-out of "s": `)
	}
}

func TestFanoutBeginsWhenTheServerConfirms(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		early := f.Attach(listener.AttachOptions{})
		srv.Pause()
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1) // the result of Run
		go func() { done <- f.Run(ctx) }()
		short, end := context.WithTimeout(t.Context(), time.Second)
		defer end()
		require.ErrorIs(t, early.Ready(short), context.DeadlineExceeded)
		require.Equal(t, eventstore.End, early.Checkpoint())
		require.Equal(t, listener.FanoutStats{Consumers: 1}, f.Stats())

		srv.Resume()
		require.NoError(t, early.Ready(t.Context()))
		require.Equal(t, eventstore.After(4), early.Checkpoint())
		late := f.Attach(listener.AttachOptions{})
		require.NoError(t, late.Ready(t.Context()))
		require.Equal(t, eventstore.After(4), late.Checkpoint())
		write(t, c, 5, 3)
		requireEvents(t, early, 5, 3)
		requireEvents(t, late, 5, 3)
		requireNoEvent(t, early)
		s := f.Stats()
		require.True(t, s.Following)
		require.True(t, s.Subscription.Live)
		require.EqualValues(t, 3, s.Events)
		cancel()
		require.NoError(t, <-done)
	})
}

func TestConsumersComeAndGo(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		var all []*listener.Consumer
		for i := range 5 { // each consumer begins after the first event of the previous one
			one := f.Attach(listener.AttachOptions{Buffer: 3})
			require.Equal(t, eventstore.After(int64(i-1)) == one.Checkpoint(), i > 0, "%v", one.Checkpoint())
			all = append(all, one)
			write(t, c, i, 1)
			synctest.Wait()
			for n, other := range all {
				require.Equal(t, listener.ConsumerStats{Delivered: int64(i - n), Buffered: 1, Bytes: 1}, other.Stats())
				requireEvents(t, other, i, 1)
			}
		}
		require.Equal(t, 5, f.Stats().Consumers)

		// Consumers in the middle and at both ends of the list are closed, with events in their buffers. The others
		// receive all events.
		write(t, c, 5, 1)
		synctest.Wait()
		for _, n := range []int{2, 0, 4} {
			require.NoError(t, all[n].Close())
			require.NoError(t, all[n].Close(), "a second time")
			requireEnded(t, all[n], listener.ErrDetached)
			require.Zero(t, all[n].Stats().Buffered)
		}
		require.Equal(t, 2, f.Stats().Consumers)
		write(t, c, 6, 1)
		requireEvents(t, all[1], 5, 2)
		requireEvents(t, all[3], 5, 2)

		// A consumer that is attached again gets the events that are written from then on.
		again := f.Attach(listener.AttachOptions{})
		require.Equal(t, eventstore.After(6), again.Checkpoint())
		write(t, c, 7, 2)
		requireEvents(t, again, 7, 2)
		requireNoEvent(t, again)
	})
}

// Consumers attach others and close themselves while events arrive.
func TestConsumersAttachConsumers(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		const generations = 50
		done := make(chan error, 1) // the result of the last consumer, or the first error
		var follow func(one *listener.Consumer, generation int)
		follow = func(one *listener.Consumer, generation int) {
			e, err := one.Recv(t.Context())
			if err != nil || generation == generations {
				done <- errors.Join(err, one.Close())
				return
			}
			next := f.Attach(listener.AttachOptions{Buffer: 1})
			go follow(next, generation+1)
			err = one.Close()
			if err == nil {
				_, err = c.Append(t.Context(), "s", eventstore.ExpectedVersion(e.Event.Number), []eventstore.EventData{{Type: "next"}})
			}
			if err != nil {
				done <- err
			}
		}
		go follow(f.Attach(listener.AttachOptions{Buffer: 1}), 0)
		write(t, c, 0, 1)
		require.NoError(t, <-done)
		require.Zero(t, f.Stats().Consumers)
	})
}

// OnNotice may call the methods of the fan-out, because no lock is held.
func TestANoticeAttachesAConsumer(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		var f *listener.Fanout
		var first, second *listener.Consumer
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s", OnNotice: func(n subscription.Notice) {
			if n.Kind == subscription.NoticeFellBehind {
				second = f.Attach(listener.AttachOptions{})
				require.NoError(t, first.Close())
				require.Equal(t, 1, f.Stats().Consumers)
			}
		}})
		require.NoError(t, err)
		first = f.Attach(listener.AttachOptions{})
		stop := runFanout(t, f)
		synctest.Wait()
		srv.Cut()
		synctest.Wait()
		write(t, c, 0, 3)
		requireEvents(t, second, 0, 3)
		requireEnded(t, first, listener.ErrDetached)
		require.NoError(t, stop())
	})
}

// A consumer with OverflowWait and a full buffer stops the delivery to all consumers. No event is lost, and the
// number of events in memory is limited. The delivery continues when the consumer receives events or is closed.
func TestOverflowWaitBlocksAllConsumers(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		t.Run(fmt.Sprintf("leaves %v", leaves), func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				const events, window, page = 6_000, 4096, 500
				var fell int
				f := fanOut(t, c, func(cfg *listener.FanoutConfig) {
					cfg.OnNotice = func(n subscription.Notice) {
						if n.Kind == subscription.NoticeFellBehind {
							require.ErrorIs(t, n.Err, eventstore.ErrOverflow)
							fell++
						}
					}
				})
				slow := f.Attach(listener.AttachOptions{Buffer: 2})
				quick := f.Attach(listener.AttachOptions{Buffer: events})
				for i := 0; i < events; i += 100 {
					write(t, c, i, 100)
				}
				synctest.Wait()
				require.Equal(t, 2, slow.Stats().Buffered)
				require.Equal(t, 3, quick.Stats().Buffered, "with the current event, and none after it")
				s := f.Stats()
				require.Equal(t, 1, s.Waiting)
				require.LessOrEqual(t, s.Subscription.Buffered, window+page)
				late := f.Attach(listener.AttachOptions{Buffer: events})
				require.Equal(t, eventstore.After(2), late.Checkpoint(), "after the current event")

				if leaves {
					require.NoError(t, slow.Close())
				} else {
					requireEvents(t, slow, 0, events)
				}
				requireEvents(t, quick, 0, events)
				requireEvents(t, late, 3, events-3)
				synctest.Wait()
				require.Positive(t, fell, "the subscription has read events from the stream")
				require.Zero(t, f.Stats().Waiting)
				require.EqualValues(t, events, f.Stats().Events)
			})
		})
	}
}

func TestOverflowDropOldestReportsLostEvents(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		f := fanOut(t, c)
		one := f.Attach(listener.AttachOptions{OnOverflow: listener.OverflowDropOldest, Buffer: 4})
		gap := func(dropped int64, from, until int64) {
			t.Helper()
			_, err := one.Recv(t.Context())
			var g *listener.GapError
			require.ErrorAs(t, err, &g)
			require.Equal(t, &listener.GapError{Dropped: dropped, From: eventstore.After(from), Until: eventstore.After(until)}, g)
			require.Equal(t, g.Until, one.Checkpoint())
		}
		write(t, c, 3, 10) // events 3 to 12
		synctest.Wait()
		gap(6, 2, 8)
		write(t, c, 13, 1) // after the gap that was reported, and before the next event
		synctest.Wait()
		gap(1, 8, 9)
		requireEvents(t, one, 10, 2)
		write(t, c, 14, 2) // as many as the buffer can hold
		requireEvents(t, one, 12, 4)
		requireNoEvent(t, one)
		write(t, c, 16, 5)
		synctest.Wait()
		require.Equal(t, listener.ConsumerStats{Delivered: 6, Dropped: 8, Buffered: 4, Bytes: 8}, one.Stats())
		var errs []error
		for _, err := range one.Events(t.Context()) {
			errs = append(errs, err)
		}
		require.Len(t, errs, 1)
		require.EqualError(t, errs[0], `lost 1 event between "after 15" and "after 16"`)
		taken := 0
		for e, err := range one.Events(t.Context()) { // a new sequence continues
			require.NoError(t, err)
			require.EqualValues(t, 17+taken, e.Event.Number)
			if taken++; taken == 4 {
				break
			}
		}
		// The lost events can be read.
		slice, err := c.ReadPage(t.Context(), "s", eventstore.After(2), 6)
		require.NoError(t, err)
		require.EqualValues(t, 8, slice.Events[5].Event.Number)
	})
}

func TestOverflowDetachDeliversTheBufferFirst(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		slow := f.Attach(listener.AttachOptions{OnOverflow: listener.OverflowDetach, Buffer: 4})
		quick := f.Attach(listener.AttachOptions{OnOverflow: listener.OverflowDetach, Buffer: 10})
		write(t, c, 0, 4)
		requireEvents(t, slow, 0, 1)
		write(t, c, 4, 6)
		synctest.Wait()
		require.Equal(t, 1, f.Stats().Consumers)
		require.Equal(t, 4, slow.Stats().Buffered)
		requireEvents(t, slow, 1, 4)
		requireEnded(t, slow, listener.ErrSlow)
		require.Equal(t, eventstore.After(4), slow.Checkpoint(), "a subscription could continue here")
		require.NoError(t, slow.Close())
		requireEnded(t, slow, listener.ErrSlow)
		requireEvents(t, quick, 0, 10)
	})
}

// The buffer is also limited in bytes. An event that is larger than the limit is buffered alone.
func TestBufferIsLimitedInBytes(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		sizes := []int{40, 40, 40, 500, 10, 90, 1}
		wait := f.Attach(listener.AttachOptions{Bytes: 100})
		quick := f.Attach(listener.AttachOptions{})
		var events []eventstore.EventData
		for _, n := range sizes { // half of the bytes are in the metadata
			events = append(events, eventstore.EventData{Type: "large", Data: make([]byte, n-n/2), Metadata: make([]byte, n/2)})
		}
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, events)
		require.NoError(t, err)
		held := []int{80, 80, 40, 500, 100, 91, 1} // bytes in the buffer before each Recv
		for i := range sizes {
			synctest.Wait()
			require.Equal(t, held[i], wait.Stats().Bytes, i)
			e, err := wait.Recv(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, i, e.Event.Number)
		}
		require.Zero(t, wait.Stats().Bytes)
		require.Equal(t, listener.ConsumerStats{Buffered: 7, Bytes: 721}, quick.Stats())
		require.NoError(t, wait.Close()) // otherwise it would block the other consumers

		drop := f.Attach(listener.AttachOptions{Bytes: 100, OnOverflow: listener.OverflowDropOldest})
		_, err = c.Append(t.Context(), "s", 6, events[:5])
		require.NoError(t, err)
		synctest.Wait()
		require.Equal(t, listener.ConsumerStats{Dropped: 4, Buffered: 1, Bytes: 10}, drop.Stats())
	})
}

// The connection is cut before and after each write. Every consumer receives every event once and in order.
func TestFanoutSurvivesLostConnections(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		var notices []subscription.Kind
		f := fanOut(t, c, func(cfg *listener.FanoutConfig) {
			cfg.OnNotice = func(n subscription.Notice) { notices = append(notices, n.Kind) }
		})
		a, b := f.Attach(listener.AttachOptions{}), f.Attach(listener.AttachOptions{Buffer: 1})
		for i := range 20 {
			if i%3 == 0 {
				srv.Cut()
			}
			write(t, c, i, 1)
			if i%3 == 1 {
				srv.Cut()
			}
			requireEvents(t, b, i, 1)
		}
		requireEvents(t, a, 0, 20)
		time.Sleep(time.Minute) // the client connects again after the last cut
		requireNoEvent(t, a)
		requireNoEvent(t, b)
		synctest.Wait()
		require.Positive(t, f.Stats().Subscription.Resubscriptions)
		require.Contains(t, notices, subscription.NoticeResubscribed)
		require.Equal(t, subscription.NoticeCaughtUp, notices[len(notices)-1])
	})
}

// When a run ends, its consumers receive the events in their buffers and then the cause. A consumer that is attached
// later belongs to the next run.
func TestTheEndOfARunEndsItsConsumers(t *testing.T) {
	for name, tt := range map[string]struct {
		end   func(t *testing.T, c *eventstore.Client)
		cause error
	}{
		"stopped":       {nil, listener.ErrStopped},
		"client closed": {func(t *testing.T, c *eventstore.Client) { t.Helper(); require.NoError(t, c.Close()) }, eventstore.ErrClosed},
		"hard delete": {func(t *testing.T, c *eventstore.Client) {
			t.Helper()
			_, err := c.HardDelete(t.Context(), "s", eventstore.Any)
			require.NoError(t, err)
		}, eventstore.ErrStreamDeleted},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
				require.NoError(t, err)
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error, 1) // the result of Run
				var consumers []*listener.Consumer
				for _, policy := range []listener.Overflow{listener.OverflowWait, listener.OverflowDropOldest, listener.OverflowDetach} {
					consumers = append(consumers, f.Attach(listener.AttachOptions{OnOverflow: policy, Buffer: 3}))
				}
				waits := f.Attach(listener.AttachOptions{})
				waited := make(chan error, 1) // the result of the Recv that waits
				go func() { done <- f.Run(ctx) }()
				require.NoError(t, waits.Ready(ctx))
				write(t, c, 0, 3)
				requireEvents(t, waits, 0, 3)
				go func() {
					_, err := waits.Recv(t.Context())
					waited <- err
				}()
				synctest.Wait()
				if tt.end == nil {
					cancel()
					require.NoError(t, <-done)
				} else {
					tt.end(t, c)
					require.ErrorIs(t, <-done, tt.cause)
				}
				cancel()
				require.ErrorIs(t, <-waited, tt.cause)
				require.Equal(t, listener.FanoutStats{Events: 3}, f.Stats())
				next := f.Attach(listener.AttachOptions{})
				for _, one := range consumers {
					requireEvents(t, one, 0, 3)
					requireEnded(t, one, tt.cause)
					require.NoError(t, one.Close())
					requireEnded(t, one, tt.cause)
				}
				requireNoEvent(t, next)
				require.Equal(t, 1, f.Stats().Consumers)
			})
		})
	}
}

// Run returns when its context ends, also while a consumer blocks it.
func TestBlockedFanoutStops(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		stop := runFanout(t, f)
		full, large := f.Attach(listener.AttachOptions{Buffer: 2}), f.Attach(listener.AttachOptions{})
		write(t, c, 0, 5)
		synctest.Wait()
		require.NoError(t, stop())
		requireEvents(t, full, 0, 2)
		requireEnded(t, full, listener.ErrStopped)
		require.Equal(t, eventstore.After(1), full.Checkpoint())
		requireEvents(t, large, 0, 3)
		requireEnded(t, large, listener.ErrStopped)
	})
}

// Run is called again. The new consumers get the events that are written after the new confirmation, and none from
// before.
func TestAFanoutRunsAgain(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		for run := range 3 {
			early := f.Attach(listener.AttachOptions{})
			stop := runFanout(t, f)
			require.EqualError(t, f.Run(t.Context()), `fan-out of "s": already running`)
			late := f.Attach(listener.AttachOptions{})
			write(t, c, 10*run, 5)
			for _, one := range []*listener.Consumer{early, late} {
				requireEvents(t, one, 10*run, 5)
				requireNoEvent(t, one)
			}
			require.NoError(t, stop())
			requireEnded(t, early, listener.ErrStopped)
			requireEnded(t, late, listener.ErrStopped)
			write(t, c, 10*run+5, 5) // no consumer gets these
		}
	})
}

// New consumers read the stream up to their start and then call Recv. Each gets every event once, although events are
// written all the time.
func TestConsumersReadEarlierEventsFirst(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		const events, newcomers = 400, 20
		f := fanOut(t, c)
		reader := srv.Client(t)
		done := make(chan error, newcomers) // the result of each consumer
		for i := range events {
			write(t, c, i, 1)
			if i%(events/newcomers) != 0 {
				continue
			}
			one := f.Attach(listener.AttachOptions{})
			go func() {
				done <- func() error {
					defer func() { _ = one.Close() }()
					if err := one.Ready(t.Context()); err != nil {
						return err
					}
					started, next := one.Checkpoint(), int64(0)
					for e, err := range reader.ReadStream(t.Context(), "s", eventstore.Start, eventstore.PageSize(7)) {
						if err != nil {
							return err
						}
						if after, err := e.Checkpoint().Compare(started); err != nil || after > 0 {
							break
						}
						if e.Event.Number != next {
							return fmt.Errorf("read %d, want %d", e.Event.Number, next)
						}
						next++
					}
					for ; next < events; next++ {
						if e, err := one.Recv(t.Context()); err != nil || e.Event.Number != next {
							return fmt.Errorf("want %d, got %v and %w", next, e.Event, err)
						}
					}
					return nil
				}()
			}()
		}
		for range newcomers {
			require.NoError(t, <-done)
		}
	})
}

// When the subscription is refused, Ready returns the error of Run.
func TestReadyReturnsTheErrorOfRun(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		_, err := c.HardDelete(t.Context(), "s", eventstore.Any)
		require.NoError(t, err)
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		one := f.Attach(listener.AttachOptions{})
		done := make(chan error, 1) // the result of Ready
		go func() { done <- one.Ready(t.Context()) }()
		err = f.Run(t.Context())
		require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
		require.Equal(t, err, <-done)
		requireEnded(t, one, eventstore.ErrStreamDeleted)
	})
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		srv.Pause()
		defer srv.Resume()
		f, err := listener.NewFanout(c, listener.FanoutConfig{Stream: "s"})
		require.NoError(t, err)
		one := f.Attach(listener.AttachOptions{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, f.Run(ctx))
		require.ErrorIs(t, one.Ready(t.Context()), listener.ErrStopped)
	})
}

func TestAFanoutWithoutConsumers(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		for i := range 60 {
			write(t, c, 100*i, 100)
		}
		synctest.Wait()
		require.EqualValues(t, 6000, f.Stats().Events)
		require.Zero(t, f.Stats().Subscription.Buffered)
		one := f.Attach(listener.AttachOptions{})
		require.Equal(t, eventstore.After(5999), one.Checkpoint())
		write(t, c, 6000, 1)
		requireEvents(t, one, 6000, 1)
	})
}

// One subscription to a category has consumers for the whole category and for single streams.
func TestConsumersOfOneStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections())
		c := srv.Client(t)
		f := fanOut(t, c, func(cfg *listener.FanoutConfig) { cfg.Stream = "$ce-account" })
		all, none := f.Attach(listener.AttachOptions{}), f.Attach(listener.AttachOptions{Stream: "account-9"})
		of := map[string][]*listener.Consumer{}
		streams := []string{"account-0", "account-1", "account-2"}
		for _, stream := range streams {
			for range 2 {
				of[stream] = append(of[stream], f.Attach(listener.AttachOptions{Stream: stream, Buffer: 10}))
			}
		}
		const rounds = 10
		for round := range rounds {
			for _, stream := range streams {
				_, err := c.Append(t.Context(), stream, eventstore.ExpectedVersion(round-1), []eventstore.EventData{{Type: "t"}})
				require.NoError(t, err)
			}
			synctest.Wait()
		}
		seen := map[string]int64{}
		for i := range len(streams) * rounds {
			e, err := all.Recv(t.Context())
			require.NoError(t, err)
			require.Equal(t, eventstore.After(int64(i)), all.Checkpoint(), "the checkpoint of the link")
			require.Equal(t, seen[e.Event.Stream], e.Event.Number)
			seen[e.Event.Stream]++
		}
		for stream, consumers := range of {
			for _, one := range consumers {
				for round := range rounds {
					e, err := one.Recv(t.Context())
					require.NoError(t, err)
					require.Equal(t, stream, e.Event.Stream)
					require.EqualValues(t, round, e.Event.Number)
				}
				requireNoEvent(t, one)
			}
		}
		require.Zero(t, none.Stats())
	})
}

// A link without a valid target is delivered without an event. A consumer of the stream that the link names gets it
// too.
func TestLinksWithoutATargetAreDelivered(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		all, gone := f.Attach(listener.AttachOptions{}), f.Attach(listener.AttachOptions{Stream: "gone"})
		at := f.Attach(listener.AttachOptions{Stream: "a@b"})
		synctest.Wait() // until it has caught up, because newer servers return a malformed link as an event in pages
		var links []eventstore.EventData
		for _, data := range []string{"0@gone", "no link", "@", "1@a@b", "2@gone", ""} {
			links = append(links, eventstore.EventData{Type: "$>", Data: []byte(data)})
		}
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, links)
		require.NoError(t, err)
		for one, numbers := range map[*listener.Consumer][]int64{all: {0, 1, 2, 3, 4, 5}, gone: {0, 4}, at: {3}} {
			for _, n := range numbers {
				e, err := one.Recv(t.Context())
				require.NoError(t, err)
				require.Nil(t, e.Event)
				require.Equal(t, n, e.Link.Number)
				require.Equal(t, eventstore.After(n), one.Checkpoint())
			}
			requireNoEvent(t, one)
		}
	})
}

func TestBadFanoutsAreRefused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		_, err := listener.NewFanout(nil, listener.FanoutConfig{Stream: "s"})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		_, err = listener.NewFanout(c, listener.FanoutConfig{})
		require.ErrorIs(t, err, eventstore.ErrArgument)
		f := fanOut(t, c)
		for _, opts := range []listener.AttachOptions{{Buffer: -1}, {Bytes: -1}, {OnOverflow: -1}, {OnOverflow: 3}} {
			one := f.Attach(opts)
			requireEnded(t, one, eventstore.ErrArgument)
			require.ErrorIs(t, one.Ready(t.Context()), eventstore.ErrArgument)
			require.NoError(t, one.Close())
			requireEnded(t, one, eventstore.ErrArgument)
		}
		require.Zero(t, f.Stats().Consumers)
		require.Equal(t, "Wait DropOldest Detach", fmt.Sprint(listener.OverflowWait, listener.OverflowDropOldest, listener.OverflowDetach))
	})
}

// The end of a context ends only the Recv that was called with it.
func TestContextEndsOnlyItsRecv(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		one := f.Attach(listener.AttachOptions{})
		requireNoEvent(t, one)
		write(t, c, 0, 3)
		synctest.Wait()
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := one.Recv(ended)
		require.ErrorIs(t, err, context.Canceled)
		requireEvents(t, one, 0, 3)
		requireNoEvent(t, one)
	})
}

// Consumers need no goroutines.
func TestAThousandConsumers(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		f := fanOut(t, c)
		synctest.Wait()
		before := runtime.NumGoroutine()
		all := make([]*listener.Consumer, 1000)
		for i := range all {
			all[i] = f.Attach(listener.AttachOptions{})
		}
		write(t, c, 0, 20)
		synctest.Wait()
		require.LessOrEqual(t, runtime.NumGoroutine(), before)
		for _, one := range all {
			requireEvents(t, one, 0, 20)
			require.NoError(t, one.Close())
		}
		require.Zero(t, f.Stats().Consumers)
	})
}
