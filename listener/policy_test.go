package listener_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

func failures(t *testing.T, c *eventstore.Client, stream string) []listener.Failure {
	t.Helper()
	var all []listener.Failure
	for f, err := range listener.Failures(t.Context(), c, stream) {
		require.NoError(t, err)
		all = append(all, f)
	}
	return all
}

// poison is a handler that fails for some events while on is set.
type poison struct {
	seen
	on      bool
	numbers map[int64]bool
}

func (p *poison) handle(ctx context.Context, e eventstore.ResolvedEvent) error {
	if p.on && p.numbers[e.Event.Number] {
		return errors.New("always fails")
	}
	return p.seen.handle(ctx, e)
}

func TestGivenUpEventsAreKeptListedAndReplayed(t *testing.T) {
	for name, c := range map[string]struct {
		policy listener.Policy
		stream string
	}{
		"skip": {listener.RetryThenSkip(3), listener.SkippedStream("l")},
		"park": {listener.RetryThenPark(3, "parked"), "parked"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, client *eventstore.Client) {
				write(t, client, 0, 10)
				require.Empty(t, failures(t, client, c.stream))
				h := &poison{on: true, numbers: map[int64]bool{2: true, 5: true, 6: true}}
				store := listener.MemoryStore()
				l, err := listener.New(client, listener.Config{Name: "l", Stream: "s", Store: store, Backoff: constant, OnFailure: c.policy}, h.handle)
				require.NoError(t, err)
				n, err := l.ReplayFailed(t.Context())
				require.NoError(t, err)
				require.Zero(t, n)
				started := time.Now()
				stop := start(t, l)
				time.Sleep(time.Minute)
				synctest.Wait()
				require.Equal(t, []int64{0, 1, 3, 4, 7, 8, 9}, h.seen.numbers)
				status := l.Status()
				require.EqualValues(t, 7, status.Handled)
				require.EqualValues(t, 3, status.GivenUp)
				require.EqualValues(t, 9, status.Failures)
				require.Equal(t, eventstore.After(9), status.Checkpoint)
				require.Equal(t, listener.StateFollowing, status.State)

				kept := failures(t, client, c.stream)
				require.Len(t, kept, 3)
				for i, want := range []int64{2, 5, 6} {
					f := kept[i]
					require.Equal(t, want, f.Event.Event.Number)
					require.Equal(t, "s", f.Event.Event.Stream)
					require.Equal(t, listener.Failure{Event: f.Event, Listener: "l", Stream: "s", Number: want, Attempts: 3, Error: "always fails"}, f)
					require.EqualValues(t, i, f.Event.Link.Number)
				}
				require.WithinDuration(t, started.Add(2*time.Second), kept[0].Event.Link.Created, time.Millisecond)

				n, err = l.ReplayFailed(t.Context())
				require.NoError(t, err)
				require.Zero(t, n, "the events fail again")
				kept = failures(t, client, c.stream)
				require.Len(t, kept, 3)
				require.Equal(t, 6, kept[0].Attempts)
				require.Equal(t, "s", kept[0].Stream)
				require.EqualValues(t, 2, kept[0].Number)
				require.EqualValues(t, 2, kept[0].Event.Event.Number)
				require.EqualValues(t, 3, kept[0].Event.Link.Number, "after the others")

				h.on, h.seen.numbers = false, nil
				write(t, client, 10, 1)
				synctest.Wait()
				n, err = l.ReplayFailed(t.Context())
				require.NoError(t, err)
				require.Equal(t, 3, n)
				require.Equal(t, []int64{10, 2, 5, 6}, h.seen.numbers)
				require.Empty(t, failures(t, client, c.stream))
				require.Equal(t, eventstore.After(10), l.Status().Checkpoint, "a replay does not change the checkpoint")
				write(t, client, 11, 1)
				synctest.Wait()
				require.EqualValues(t, 11, h.seen.numbers[4])

				// When the events are handled again from the start, they fail again and are stored again.
				require.NoError(t, stop())
				require.NoError(t, store.Save(t.Context(), "l", eventstore.Start))
				h.on = true
				stop = start(t, l)
				time.Sleep(time.Minute)
				require.Len(t, failures(t, client, c.stream), 3)
				require.NoError(t, stop())
			})
		})
	}
}

// The run ends before the checkpoint is saved, and the next one gives up on the same event. The link is stored once.
func TestFailedEventIsStoredOnce(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		full := errors.New("disk full")
		for range 3 {
			h := &poison{on: true, numbers: map[int64]bool{1: true}}
			store := &counting{Store: listener.MemoryStore(), fail: full}
			l, err := listener.New(c, listener.Config{Name: "l", Stream: "s", Store: store, OnFailure: listener.RetryThenPark(1, "parked")}, h.handle)
			require.NoError(t, err)
			require.ErrorIs(t, start(t, l)(), full)
			require.Equal(t, []int64{0, 2}, h.seen.numbers)
			require.Len(t, failures(t, c, "parked"), 1)
		}
	})
}

// The link to a failed event cannot be stored. The listener does not skip the event, and does not call the handler
// again.
func TestAnEventThatCannotBeKeptIsNotPassed(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3)
		h, calls := &poison{on: true, numbers: map[int64]bool{1: true}}, 0
		l, err := listener.New(c, listener.Config{Stream: "s", Backoff: constant, OnFailure: listener.RetryThenPark(2, "parked")},
			func(ctx context.Context, e eventstore.ResolvedEvent) error { calls++; return h.handle(ctx, e) })
		require.NoError(t, err)
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents {
				return eventstoretest.Answer(messages.BadRequest, []byte("the disk is full"))
			}
			return eventstoretest.Pass
		})
		stop := start(t, l)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, 3, calls)
		require.Equal(t, eventstore.After(0), l.Status().Checkpoint)
		require.ErrorContains(t, l.Status().LastError, "the disk is full")
		require.Equal(t, listener.StateRetrying, l.Status().State)
		remove()
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.Equal(t, 4, calls)
		require.Len(t, failures(t, c, "parked"), 1)
		require.NoError(t, stop())
	})
}

// One event of a transaction always fails. The others are applied exactly once, and so are the replayed events,
// although the stream of failures could not be truncated the first time.
func TestTransactionsSkipAFailedEvent(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 10)
		s := newTxStore()
		on := true
		l := newTx(t, c, s, func(ctx context.Context, p *txData, e eventstore.ResolvedEvent) error {
			if err := record(ctx, p, e); err != nil || !on || e.Event.Number%4 != 3 {
				return err
			}
			return errors.New("always fails")
		}, func(cfg *listener.Config) { cfg.OnFailure = listener.RetryThenSkip(2) })
		stop := start(t, l)
		time.Sleep(time.Minute)
		synctest.Wait()
		want := []int64{0, 1, 2, 4, 5, 6, 8, 9}
		s.locked(t, func() {
			require.Equal(t, want, s.data.applied)
			require.Equal(t, eventstore.After(9), s.data.checkpoints["l"])
		})
		require.EqualValues(t, 8, l.Status().Handled)
		require.EqualValues(t, 2, l.Status().GivenUp)
		require.Len(t, failures(t, c, listener.SkippedStream("l")), 2)

		on = false
		remove := srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents {
				return eventstoretest.Answer(messages.BadRequest, []byte("the disk is full"))
			}
			return eventstoretest.Pass
		})
		n, err := l.ReplayFailed(t.Context())
		require.ErrorContains(t, err, "the disk is full")
		require.Equal(t, 2, n)
		require.Len(t, failures(t, c, listener.SkippedStream("l")), 2)
		remove()
		n, err = l.ReplayFailed(t.Context())
		require.NoError(t, err)
		require.Zero(t, n)
		require.Empty(t, failures(t, c, listener.SkippedStream("l")))
		s.locked(t, func() { require.Equal(t, append(want, 3, 7), s.data.applied) })
		require.NoError(t, stop())
	})
}

// Two listeners store their failed events in the same stream. Each replays only its own, and keeps those of the
// other.
func TestAStreamOfFailuresMayBeShared(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 6)
		_, err := c.Append(t.Context(), "parked", eventstore.NoStream, []eventstore.EventData{{Type: "note"}})
		require.NoError(t, err)
		listeners, handlers := map[string]*listener.Listener{}, map[string]*poison{}
		for _, name := range []string{"b", "a"} {
			handlers[name] = &poison{on: true, numbers: map[string]map[int64]bool{"a": {1: true, 4: true}, "b": {2: true}}[name]}
			l, err := listener.New(c, listener.Config{
				Name: name, Stream: "s", OnFailure: listener.RetryThenPark(1, "parked"), Backoff: constant,
			}, handlers[name].handle)
			require.NoError(t, err)
			require.NoError(t, start(t, l)())
			listeners[name] = l
		}
		require.Len(t, failures(t, c, "parked"), 3)
		for i, step := range []struct {
			name     string
			replayed []int64
			left     int
		}{
			{"a", []int64{1, 4}, 1}, // the event of the other listener is before them
			{"a", nil, 1},
			{"b", []int64{2}, 0},
			{"b", nil, 0},
			{"a", nil, 0},
		} {
			h := handlers[step.name]
			h.on, h.seen.numbers = false, nil
			n, err := listeners[step.name].ReplayFailed(t.Context())
			require.NoError(t, err)
			require.Len(t, step.replayed, n, i)
			require.Equal(t, step.replayed, h.seen.numbers, i)
			require.Len(t, failures(t, c, "parked"), step.left, i)
		}
		_, err = c.LastEvent(t.Context(), "parked")
		require.ErrorIs(t, err, eventstore.ErrEventNotFound, "all records are truncated")
	})
}

func TestALongErrorIsCut(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 1)
		l, err := listener.New(c, listener.Config{Stream: "s", OnFailure: listener.RetryThenPark(1, "parked")},
			func(context.Context, eventstore.ResolvedEvent) error { panic(strings.Repeat("ä", 1<<20) + "\xff") })
		require.NoError(t, err)
		require.NoError(t, start(t, l)())
		kept := failures(t, c, "parked")
		require.Len(t, kept, 1)
		require.True(t, strings.HasPrefix(kept[0].Error, "the handler panicked: ää"))
		require.Less(t, len(kept[0].Error), 10_000)
	})
}

func TestBadPoliciesAreRefused(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		var got seen
		for says, cfg := range map[string]listener.Config{
			"RetryThenPark requires a stream name": {Stream: "s", OnFailure: listener.RetryThenPark(1, "")},
			"which the listener follows":           {Stream: "s", OnFailure: listener.RetryThenPark(1, "s")},
			"Parallel must not be negative":        {Stream: "s", Parallel: -1},
		} {
			_, err := listener.New(c, cfg, got.handle)
			require.ErrorIs(t, err, eventstore.ErrArgument)
			require.ErrorContains(t, err, says)
		}
		l, err := listener.New(c, listener.Config{Stream: "s"}, got.handle)
		require.NoError(t, err)
		_, err = l.ReplayFailed(t.Context())
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

// Two listeners share a stream for their failures, so ReplayFailed does not truncate it. An event that was replayed
// fails again after its read model was built again from the start. It must be stored again.
func TestAReplayedEventThatFailsAgainAfterARebuildIsStored(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 5)
		run := func(name string, store listener.Store) (*listener.Listener, *poison) {
			h := &poison{on: true, numbers: map[int64]bool{2: true}}
			l, err := listener.New(c, listener.Config{Name: name, Stream: "s", Store: store, OnFailure: listener.RetryThenPark(1, "parked")}, h.handle)
			require.NoError(t, err)
			require.NoError(t, start(t, l)())
			h.on, h.seen.numbers = false, nil
			return l, h
		}
		run("first", listener.MemoryStore()) // its failure stays at the beginning of the stream
		store := listener.MemoryStore()
		for range 3 {
			require.NoError(t, store.Save(t.Context(), "second", eventstore.Start))
			l, h := run("second", store)
			n, err := l.ReplayFailed(t.Context())
			require.NoError(t, err)
			require.Equal(t, 1, n)
			h.want(t, 2, 1)
		}
	})
}
