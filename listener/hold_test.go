package listener_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// orders is a read model that lists the types of the events of each stream. Its handler fails for those that begin with "bad"
// until it is fixed, and ignores an event that it has seen.
type orders struct {
	mu      sync.Mutex
	rows    map[string][]string
	isFixed bool
	calls   int
}

func (o *orders) handle(_ context.Context, e eventstore.ResolvedEvent) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls++
	switch {
	case strings.HasPrefix(e.Event.Type, "bad") && !o.isFixed:
		return errors.New("cannot handle " + e.Event.Type)
	case o.rows == nil:
		o.rows = map[string][]string{}
	case e.Event.Number < int64(len(o.rows[e.Event.Stream])):
		return nil
	}
	o.rows[e.Event.Stream] = append(o.rows[e.Event.Stream], e.Event.Type)
	return nil
}

func (o *orders) fix() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.isFixed = true
}

func (o *orders) row(stream string) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.Join(o.rows[stream], " ")
}

func writeTypes(t *testing.T, c *eventstore.Client, stream string, types ...string) {
	t.Helper()
	var events []eventstore.EventData
	for _, name := range types {
		events = append(events, eventstore.JSONEvent(name, nil))
	}
	_, err := c.Append(t.Context(), stream, eventstore.Any, events)
	require.NoError(t, err)
}

func holding() listener.Config {
	return listener.Config{
		Name: "l", Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("order-"), Store: newLeasedTxStore(),
		OnFailure: listener.RetryThenHold(2),
	}
}

// eachKindHolding runs a test for each kind of listener, with a function that makes an instance.
func eachKindHolding(t *testing.T, test func(t *testing.T, c *eventstore.Client, instance func(*orders) *listener.Listener)) {
	t.Helper()
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				cfg := holding()
				test(t, c, func(o *orders) *listener.Listener { return newOfKind(t, kind, c, cfg, o.handle) })
			})
		})
	}
}

// keepRunning runs a listener until the test ends.
func keepRunning(t *testing.T, l *listener.Listener) {
	t.Helper()
	stop := start(t, l)
	t.Cleanup(func() { require.NoError(t, stop()) })
}

func heldStreamLength(t *testing.T, c *eventstore.Client) int64 {
	t.Helper()
	e, err := c.LastEvent(t.Context(), listener.SkippedStream("l")+"/held")
	require.NoError(t, err)
	return e.Event.Number + 1
}

func TestAHeldKeyWaitsAndIsRetriedInOrder(t *testing.T) {
	eachKindHolding(t, func(t *testing.T, c *eventstore.Client, instance func(*orders) *listener.Listener) {
		writeTypes(t, c, "order-größe", "placed", "bad", "paid")
		writeTypes(t, c, "order-2", "placed", "paid")
		var o orders
		l := instance(&o)
		stop := start(t, l)
		time.Sleep(5 * time.Second)
		writeTypes(t, c, "order-größe", "shipped")
		time.Sleep(5 * time.Second)
		require.Equal(t, "placed", o.row("order-größe"))
		require.Equal(t, "placed paid", o.row("order-2"))

		status := l.Status()
		require.Equal(t, listener.StateFollowing, status.State)
		require.Equal(t, "events are held", status.Problem)
		require.Equal(t, `"order-größe" (3 events from 1@order-größe): cannot handle bad`, status.Held.String())
		list := failures(t, c, listener.SkippedStream("l"))
		require.Len(t, list, 1)
		require.Equal(t, "bad", list[0].Event.Event.Type)
		list[0].Event = eventstore.ResolvedEvent{}
		require.Equal(t, listener.Failure{
			Listener: "l", Stream: "order-größe", Number: 1, Attempts: 2, Error: "cannot handle bad", Key: "order-größe", Held: 3,
		}, list[0])
		for _, observer := range []*listener.Listener{l, instance(&o)} {
			require.NoError(t, waitBriefly(t, observer, "order-größe", 0))
			require.NoError(t, waitBriefly(t, observer, "order-2", 1))
			for number := range int64(3) {
				err := waitBriefly(t, observer, "order-größe", number+1)
				require.ErrorIs(t, err, listener.ErrHeld)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.ErrorContains(t, err, "cannot handle bad")
			}
		}

		records := heldStreamLength(t, c)
		time.Sleep(10 * time.Minute)
		require.Equal(t, records, heldStreamLength(t, c), "a retry that fails writes nothing")

		o.fix()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, l.WaitFor(ctx, "order-größe", 3))
		require.Equal(t, "placed bad paid shipped", o.row("order-größe"))
		synctest.Wait()
		require.Nil(t, l.Status().Held)
		require.Empty(t, l.Status().Problem)
		require.Empty(t, failures(t, c, listener.SkippedStream("l")))
		require.NoError(t, stop())
	})
}

// A fix can be deployed beside an instance that holds keys.
func TestAStandbyGetsATurnAtHeldEvents(t *testing.T) {
	eachKindHolding(t, func(t *testing.T, c *eventstore.Client, instance func(*orders) *listener.Listener) {
		writeTypes(t, c, "order-1", "bad", "paid")
		var old, fixed orders
		fixed.fix()
		first, second := instance(&old), instance(&old)
		keepRunning(t, first)
		keepRunning(t, second)
		time.Sleep(5 * time.Minute)
		require.Equal(t, listener.StateFollowing, second.Status().State)
		since := second.Status().Since
		time.Sleep(10 * time.Minute)
		require.Equal(t, since, second.Status().Since, "both have had their turn")

		third := instance(&fixed)
		keepRunning(t, third)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		require.NoError(t, third.WaitFor(ctx, "order-1", 1))
		require.Equal(t, "bad paid", fixed.row("order-1"))
	})
}

// Without leases, another replica can hold or handle the event on which this one is stuck. No later event must be needed to end
// the problem.
func TestAProblemEndsWhenAnotherReplicaPassesTheEvent(t *testing.T) {
	for problem, test := range map[string]struct {
		badKeys int
		isFixed bool // the other replica handles the events from its start, instead of holding them first
	}{
		"the handler fails":        {badKeys: 1},
		"too many events are held": {badKeys: 101, isFixed: true},
	} {
		t.Run(problem, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				for i := range test.badKeys {
					writeTypes(t, c, fmt.Sprint("order-", i), "bad")
				}
				withoutLeases := struct{ listener.TxStore[*txData] }{newLeasedTxStore()}
				startReplica := func(o *orders, attempts int) *listener.Listener {
					cfg := holding()
					cfg.Store = nil
					cfg.OnFailure = listener.RetryThenHold(attempts)
					l, err := listener.NewTx(c, cfg, withoutLeases, func(ctx context.Context, _ *txData, e eventstore.ResolvedEvent) error {
						return o.handle(ctx, e)
					})
					require.NoError(t, err)
					keepRunning(t, l)
					return l
				}
				stuck := startReplica(new(orders), 3)
				require.Eventually(t, func() bool { return stuck.Status().Problem == problem }, 10*time.Minute, 10*time.Millisecond)

				other := &orders{isFixed: test.isFixed}
				startReplica(other, 1)
				time.Sleep(time.Second)
				other.fix()
				time.Sleep(5 * time.Minute)
				require.Equal(t, "bad", other.row(fmt.Sprint("order-", test.badKeys-1)))
				require.Empty(t, stuck.Status().Problem)
			})
		})
	}
}

func TestAListenerBlocksInsteadOfHoldingTooMuch(t *testing.T) {
	for name, fill := range map[string]func(t *testing.T, c *eventstore.Client) (keys, events int){
		"keys": func(t *testing.T, c *eventstore.Client) (int, int) {
			t.Helper()
			for i := range 101 {
				writeTypes(t, c, fmt.Sprint("order-", i), "bad")
			}
			return 100, 100
		},
		"events": func(t *testing.T, c *eventstore.Client) (int, int) {
			t.Helper()
			writeTypes(t, c, "order-100", strings.Fields("bad"+strings.Repeat(" paid", 10_000))...)
			return 1, 10_000
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "events" {
				testenv.FullLaneOnly(t)
			}
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				keys, events := fill(t, c)
				writeTypes(t, c, "order-last", "placed")
				var o orders
				cfg := holding()
				cfg.Store = newTxStore()
				l := newOfKind(t, "tx", c, cfg, o.handle)
				keepRunning(t, l)
				time.Sleep(3 * time.Minute)
				s := l.Status()
				require.Len(t, s.Held.Keys, keys)
				require.Equal(t, events, s.Held.Events)
				require.Equal(t, "too many events are held", s.Problem)
				require.Contains(t, s.Stuck, "@order-100")
				require.Empty(t, o.row("order-last"))

				o.fix()
				time.Sleep(3 * time.Minute)
				require.Equal(t, "placed", o.row("order-last"))
				s = l.Status()
				require.Nil(t, s.Held)
				require.Empty(t, s.Problem+s.Stuck)
				require.EqualValues(t, events+2, s.Handled)
			})
		})
	}
}

func TestSlowRetriesLeaveTimeForOtherKeys(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		for i := range 20 {
			writeTypes(t, c, fmt.Sprint("order-", i), "bad")
		}
		var o orders
		l := newOfKind(t, "plain", c, holding(), func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Type == "bad" {
				time.Sleep(4 * time.Second)
			}
			return o.handle(ctx, e)
		})
		keepRunning(t, l)
		time.Sleep(10 * time.Minute)
		for number := range int64(100) {
			writeTypes(t, c, "order-good", "changed")
			startedAt := time.Now()
			require.NoError(t, waitBriefly(t, l, "order-good", number))
			require.LessOrEqual(t, time.Since(startedAt), 4*time.Second, "it waits for one retry at most")
			time.Sleep(3 * time.Second)
		}
	})
}

func TestEachKeyShowsTheErrorOfItsFirstEvent(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		writeTypes(t, c, "order-1", "first", "second", "third")
		cfg := holding()
		for _, failing := range []string{"first", "second"} {
			l := newOfKind(t, "tx", c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
				if e.Event.Type == failing {
					panic("no " + failing)
				}
				return nil
			})
			stop := start(t, l)
			time.Sleep(time.Second)
			require.Contains(t, l.Status().Held.Keys[0].Error, "no "+failing)
			require.Contains(t, failures(t, c, listener.SkippedStream("l"))[0].Error, "no "+failing)
			require.NoError(t, stop())
			cfg.OnFailure = listener.RetryForever // a listener keeps what it has held
		}
	})
}

func TestConfigKeyDecidesWhatIsHeld(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		cfg := holding()
		cfg.Key = func(e eventstore.ResolvedEvent) string { return strings.Repeat("\xff", 300) + e.StreamKey()[:1] }
		writeTypes(t, c, "order-a1", "bad")
		var o orders
		stop := start(t, newOfKind(t, "tx", c, cfg, o.handle))
		time.Sleep(time.Second)
		require.NoError(t, stop())
		writeTypes(t, c, "order-a2", "placed")
		writeTypes(t, c, "order-b1", "placed")
		l := newOfKind(t, "tx", c, cfg, o.handle)
		keepRunning(t, l)
		require.Equal(t, "placed", o.row("order-b1"))
		require.Empty(t, o.row("order-a2"))
		require.ErrorIs(t, waitBriefly(t, l, "order-a2", 0), listener.ErrHeld)
	})
}

func TestAHeldEventThatIsRemovedCountsAsSkipped(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		writeTypes(t, c, "order-1", "bad", "paid")
		cfg := holding()
		cfg.Stream, cfg.Where = "order-1", eventstore.Filter{}
		var o orders
		l := newOfKind(t, "tx", c, cfg, o.handle)
		keepRunning(t, l)
		time.Sleep(time.Second)
		require.NoError(t, c.TruncateBefore(t.Context(), "order-1", 1))
		time.Sleep(time.Minute)
		require.Equal(t, "paid", o.row("order-1"))
		list := failures(t, c, listener.SkippedStream("l"))
		require.Len(t, list, 1)
		require.Equal(t, "the server removed the event while it was held", list[0].Error)
		require.ErrorIs(t, waitBriefly(t, l, "order-1", 0), listener.ErrGivenUp)
	})
}

func TestAListenerWithoutItsHeldRecordsStops(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		writeTypes(t, c, "order-1", "bad")
		var o orders
		l := newOfKind(t, "tx", c, holding(), o.handle)
		stop := start(t, l)
		time.Sleep(time.Second)
		require.NoError(t, stop())
		require.NoError(t, c.TruncateBefore(t.Context(), listener.SkippedStream("l")+"/held", 1))
		writeTypes(t, c, "order-1", "paid")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, l.CatchUp(ctx), eventstore.ErrHistoryChanged)
		err := l.Run(ctx)
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
		require.ErrorContains(t, err, `"skipped-l/held" has no record at 0`)
		require.Empty(t, o.row("order-1"))
	})
}

func TestAnIdleListenerNoticesThatItsStoreHasLostARepair(t *testing.T) {
	for kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
				writeTypes(t, c, "order-1", "bad")
				var o orders
				cfg := holding()
				cfg.Stream, cfg.Where = "order-1", eventstore.Filter{}
				l := newOfKind(t, kind, c, cfg, o.handle)
				keepRunning(t, l)
				time.Sleep(10 * time.Second)
				backup, err := cfg.Store.Load(t.Context(), "l")
				require.NoError(t, err)
				o.fix()
				time.Sleep(2 * time.Minute)
				require.EqualValues(t, 1, l.Status().Handled)
				require.NoError(t, cfg.Store.Save(t.Context(), "l", backup))
				time.Sleep(10 * time.Second)
				require.EqualValues(t, 2, l.Status().Handled)
			})
		})
	}
}

func TestARepairOverADistanceOutrunsItsKey(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 0, 3000)
		r := releases{t, srv.Client(t), newTxStore(), listener.Config{Name: "l", Stream: "s", OnFailure: listener.RetryThenHold(1)}}
		r.run(r.failingFor(0))
		r.store.before = func() error {
			time.Sleep(100 * time.Millisecond)
			return nil
		}
		r.run(r.failingFor(700))
		r.store.locked(t, func() { require.Len(t, r.store.data.applied, 700) })
		l := r.failingFor()
		keepRunning(t, l)
		for i := range 200 {
			write(t, c, 3000+i, 1)
			time.Sleep(100 * time.Millisecond)
		}
		require.Nil(t, l.Status().Held)
		time.Sleep(time.Second)
		r.store.want(t, 0, 3200)
	})
}

// numberStore keeps only the number of a checkpoint.
type numberStore struct{ listener.Store }

func (s numberStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	number, _ := at.Number()
	return s.Store.Save(ctx, name, eventstore.After(number))
}

func TestAStoreThatDropsTheNoteHoldsNothing(t *testing.T) {
	bubbleWithLog(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client, log *locked.Text) {
		writeTypes(t, c, "order-1", "bad", "paid")
		var o orders
		cfg := listener.Config{Name: "l", Stream: "order-1", Store: numberStore{listener.MemoryStore()}, OnFailure: listener.RetryThenHold(1)}
		l := newOfKind(t, "plain", c, cfg, o.handle)
		keepRunning(t, l)
		time.Sleep(time.Minute)
		require.Equal(t, eventstore.Start, l.Status().Checkpoint)
		require.Contains(t, log.String(), "RetryThenHold and Partitions need one that keeps the result of MarshalText")
	})
}

// unreadableSample is a store that cannot load the checkpoint with which a listener tests it.
type unreadableSample struct {
	listener.Store
	err error
}

func (s unreadableSample) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	if strings.HasSuffix(name, "/held") {
		return eventstore.Checkpoint{}, s.err
	}
	return s.Store.Load(ctx, name)
}

func TestAFailedLoadIsNotBlamedOnTheFormatOfTheStore(t *testing.T) {
	garbled := new(eventstore.Checkpoint).UnmarshalText([]byte("garbled"))
	for cause, isFormat := range map[error]bool{errors.New("connection refused"): false, garbled: true} {
		bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
			writeTypes(t, c, "order-1", "bad")
			var o orders
			store := unreadableSample{listener.MemoryStore(), cause}
			l := newOfKind(t, "plain", c, listener.Config{Name: "l", Stream: "order-1", Store: store, OnFailure: listener.RetryThenHold(1)}, o.handle)
			keepRunning(t, l)
			time.Sleep(time.Minute)
			err := l.Status().LastError
			require.ErrorIs(t, err, cause)
			require.Equal(t, isFormat, strings.Contains(err.Error(), "MarshalText"), err)
		})
	}
}

func TestAListenerOfEverythingGetsNoHeldRecords(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		writeTypes(t, c, "order-1", "bad")
		var o orders
		cfg := holding()
		cfg.Where = eventstore.Filter{}
		l := newOfKind(t, "tx", c, cfg, o.handle)
		keepRunning(t, l)
		time.Sleep(time.Second)
		require.EqualValues(t, 1, heldStreamLength(t, c))
		require.Empty(t, o.row(listener.SkippedStream("l")+"/held"))
	})
}

func TestAPanicOfKeyHoldsNothing(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		writeTypes(t, c, "order-1", "bad", "paid")
		var o orders
		cfg := holding()
		cfg.Key = func(eventstore.ResolvedEvent) string { panic("no key") }
		l := newOfKind(t, "tx", c, cfg, o.handle)
		keepRunning(t, l)
		time.Sleep(10 * time.Second)
		require.Equal(t, "the handler fails", l.Status().Problem)
		require.ErrorContains(t, l.Status().LastError, "Config.Key panicked")
		require.Empty(t, o.row("order-1"))
	})
}

func TestAPatchDoesNotHold(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		writeTypes(t, c, "order-1", "bad", "paid")
		var o orders
		_, err := newOfKind(t, "plain", c, holding(), succeed).RunPatch(t.Context(), listener.PatchConfig{Until: eventstore.End}, o.handle)
		require.ErrorAs(t, err, new(*listener.HandlerError))
		require.Empty(t, o.row("order-1"))
	})
}
