package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// shop is a read model with a row for each order, which lists the types of its events.
type shop struct {
	t       *testing.T
	client  *eventstore.Client
	db      *leasedTxStore
	cfg     listener.Config
	kind    string
	handle  listener.TxHandler[*txData]
	isFixed atomic.Bool // it accepts the type "bad"
}

func newShop(t *testing.T, c *eventstore.Client) *shop {
	s := &shop{t: t, client: c, db: newLeasedTxStore(), kind: "NewTx"}
	s.cfg = listener.Config{Name: "l", Stream: eventstore.AllStreams, Where: eventstore.Category("order")}
	s.handle = s.listType
	return s
}

func withShop(t *testing.T, test func(t *testing.T, s *shop)) {
	t.Helper()
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) { test(t, newShop(t, c)) })
}

// eachShop runs a test for both kinds of handler, with and without partitions.
func eachShop(t *testing.T, test func(t *testing.T, s *shop)) {
	t.Helper()
	for kind := range txKinds {
		for _, n := range []int{0, 3} {
			t.Run(fmt.Sprint(kind, "/", n), func(t *testing.T) {
				withShop(t, func(t *testing.T, s *shop) {
					s.kind, s.cfg.Partitions = kind, n
					test(t, s)
				})
			})
		}
	}
}

func (s *shop) listType(_ context.Context, tx *txData, e eventstore.ResolvedEvent) error {
	if e.Event.Type == "bad" && !s.isFixed.Load() {
		return errors.New("poison")
	}
	tx.values[e.Event.Stream] += " " + e.Event.Type
	return nil
}

func (s *shop) instance() *listener.Listener { return s.instanceOn(s.client, s.db) }

func (s *shop) instanceOn(c *eventstore.Client, store listener.TxStore[*txData]) *listener.Listener {
	l, err := txKinds[s.kind](c, s.cfg, store, s.handle)
	require.NoError(s.t, err)
	return l
}

func (s *shop) write(stream string, types ...string) { writeTypes(s.t, s.client, stream, types...) }

// build runs the listener until it has caught up.
func (s *shop) build() { require.NoError(s.t, runFor(s.t, s.instance(), 20*time.Second)) }

func (s *shop) row(stream string) (row string) {
	s.db.locked(s.t, func() { row = strings.TrimSpace(s.db.data.values[stream]) })
	return row
}

func (s *shop) setRow(stream, row string) {
	s.db.locked(s.t, func() { s.db.data.values[stream] = row })
}

func (s *shop) repair(streams ...string) error {
	return listener.Repair(s.t.Context(), s.instance(), orderRows, streams...)
}

// verify returns the streams that differ, and the errors by stream.
func (s *shop) verify(streams ...string) (different []string, errs map[string]error) {
	errs = make(map[string]error)
	for d, err := range listener.Verify(s.t.Context(), s.instance(), orderRows, streams...) {
		if err != nil {
			errs[d.Stream] = err
		} else {
			different = append(different, d.Stream)
		}
	}
	return different, errs
}

func (s *shop) requireDifferent(want ...string) {
	s.t.Helper()
	different, errs := s.verify()
	require.Empty(s.t, errs)
	require.Equal(s.t, want, different)
}

// beforeLock calls a function between the reads of a stream and its transaction.
type beforeLock struct {
	*leasedTxStore
	f func()
}

func (s beforeLock) InTx(ctx context.Context, name string, do txFunc) error {
	s.f()
	return s.leasedTxStore.InTx(ctx, name, do)
}

func once(f func()) func() {
	return func() {
		if f != nil {
			f()
		}
		f = nil
	}
}

func TestVerifyFindsWrongRowsAndRepairCorrectsThem(t *testing.T) {
	eachShop(t, func(t *testing.T, s *shop) {
		for _, stream := range []string{"order-1", "order-größe", "order-3", "order-4", "orders-1"} {
			s.write(stream, "placed", "paid")
		}
		s.build()
		s.setRow("order-größe", " placed")
		s.setRow("order-4", "")
		var before txData
		s.db.locked(t, func() { before = s.db.data })

		for d, err := range listener.Verify(t.Context(), s.instance(), orderRows) {
			require.NoError(t, err)
			require.Equal(t, listener.Difference{Stream: "order-größe", Stored: " placed|", Rebuilt: " placed paid|"}, d)
			break
		}
		s.requireDifferent("order-größe", "order-4")
		named, _ := s.verify("order-4", "order-1")
		require.Equal(t, []string{"order-4"}, named)

		require.NoError(t, s.repair())
		require.NoError(t, s.repair("order-größe", "order-4", "order-1"))
		s.requireDifferent()
		s.db.locked(t, func() {
			require.Equal(t, before.checkpoints, s.db.data.checkpoints)
			require.Equal(t, before.ids, s.db.data.ids)
		})
	})
}

func TestARepairCanRunInTheLoopOfVerify(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed")
		l := s.instance()
		keepRunning(t, l)
		require.NoError(t, catchUpWithin(t, l, time.Minute))
		s.setRow("order-1", "wrong")
		for d, err := range listener.Verify(t.Context(), l, orderRows) {
			require.NoError(t, err)
			require.NoError(t, listener.Repair(t.Context(), l, orderRows, d.Stream))
		}
		require.Equal(t, "placed", s.row("order-1"))
	})
}

func TestARepairStopsAtTheCheckpoint(t *testing.T) {
	eachShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed")
		s.build()
		s.write("order-1", "paid")
		s.write("order-2", "placed")
		s.requireDifferent()
		require.NoError(t, s.repair("order-1", "order-2"))
		require.Equal(t, []string{"placed", ""}, []string{s.row("order-1"), s.row("order-2")})

		overtaken := s.instanceOn(s.client, beforeLock{s.db, once(func() {
			s.write("order-1", "shipped")
			s.build()
			s.write("order-1", "returned")
		})})
		require.NoError(t, listener.Repair(t.Context(), overtaken, orderRows, "order-1"))
		require.Equal(t, "placed paid shipped", s.row("order-1"))
		s.build()
		require.Equal(t, "placed paid shipped returned", s.row("order-1"))
	})
}

func TestARepairFollowsWhatHappensToTheCheckpoint(t *testing.T) {
	for name, c := range map[string]struct {
		before int // partitions
		change func(s *shop)
	}{
		"a reset": {3, func(s *shop) { require.NoError(t, listener.Reset(s.t.Context(), s.instance(), deleteRows)) }},
		"a split": {0, func(s *shop) { s.build() }},
		"a reset and a split": {3, func(s *shop) {
			require.NoError(t, listener.Reset(s.t.Context(), s.instance(), deleteRows))
			s.build()
		}},
	} {
		withShop(t, func(t *testing.T, s *shop) {
			s.cfg.Partitions = c.before
			s.write("order-1", "placed")
			s.build()
			s.write("order-1", "paid")
			s.cfg.Partitions = 3
			l := s.instanceOn(s.client, beforeLock{s.db, once(func() { c.change(s) })})
			require.NoError(t, listener.Repair(t.Context(), l, orderRows, "order-1"), name)
			s.build()
			require.Equal(t, "placed paid", s.row("order-1"), name)
		})
	}
}

// The states of the partitions stay in the store, and still look valid.
func TestAJobNoticesThatThePartitionsAreGone(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.cfg.Partitions = 3
		s.write("order-1", "placed")
		s.write("order-2", "placed")
		s.build()
		s.setRow("order-1", "wrong")
		var different []string
		for d, err := range listener.Verify(t.Context(), s.instance(), orderRows) {
			require.NoError(t, err)
			different = append(different, d.Stream)
			require.NoError(t, s.db.Save(t.Context(), "l", endOfLog(t, s.client)))
			s.cfg.Partitions = 0
			s.write("order-2", "paid")
			s.build()
		}
		require.Equal(t, []string{"order-1"}, different)
	})
}

func TestRepairRefusesAConfigurationThatIsNotExact(t *testing.T) {
	for reason, change := range map[string]func(*listener.Config){
		"must follow $all":  func(cfg *listener.Config) { cfg.Stream, cfg.Where = "$ce-order", eventstore.Filter{} },
		"exactly one":       func(cfg *listener.Config) { cfg.Where = cfg.Where.Or("payment") },
		"one eventstore.Ca": func(cfg *listener.Config) { cfg.Where = eventstore.StreamPrefix("order-") },
		"Config.Where must": func(cfg *listener.Config) { cfg.Where = eventstore.Filter{} },
		"Config.Key":        withKey,
		"Config.From":       func(cfg *listener.Config) { cfg.From = eventstore.End },
	} {
		withShop(t, func(t *testing.T, s *shop) {
			change(&s.cfg)
			_, errs := s.verify()
			for _, err := range []error{errs[""], s.repair("order-1")} {
				require.ErrorIs(t, err, eventstore.ErrArgument)
				require.ErrorContains(t, err, reason)
			}
		})
	}
}

func TestRepairRefusesWrongArguments(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed")
		plain := s.cfg
		plain.Store = s.db
		require.ErrorContains(t, listener.Repair(t.Context(), newOfKind(t, "plain", s.client, plain, succeed), orderRows), "requires NewTx")
		require.ErrorContains(t, listener.Repair(t.Context(), s.instance(), listener.Rows[int]{}), "transactions of type int")
		require.ErrorContains(t, listener.Repair(t.Context(), s.instance(), listener.Rows[*txData]{Read: orderRows.Read}), "Rows.Delete")

		s.setRow("order-1", "built under another name")
		require.ErrorIs(t, s.repair("order-1"), listener.ErrNoCheckpoint)
		require.Equal(t, "built under another name", s.row("order-1"))

		var l *listener.Listener
		var fromHandler error
		s.handle = func(ctx context.Context, _ *txData, _ eventstore.ResolvedEvent) error {
			fromHandler = listener.Repair(ctx, l, orderRows, "order-1")
			return nil
		}
		l = s.instance()
		require.NoError(t, runFor(t, l, time.Minute))
		require.ErrorContains(t, fromHandler, "a handler cannot call Repair")
	})
}

func TestVerifyReportsAStreamThatItRefusesAndGoesOn(t *testing.T) {
	for policy, wantErr := range map[listener.Policy]error{
		listener.RetryThenHold(1): listener.ErrHeld, listener.RetryThenSkip(1): listener.ErrGivenUp,
		listener.RetryThenPark(1, "parked"): listener.ErrGivenUp,
	} {
		eachShop(t, func(t *testing.T, s *shop) {
			s.cfg.OnFailure = policy
			want := map[string]error{
				"order-failed": wantErr, "order-deleted": eventstore.ErrStreamNotFound, "order-tombstone": eventstore.ErrStreamDeleted,
				"order-truncated": eventstore.ErrEventNotFound, "order-recreated": eventstore.ErrEventNotFound,
			}
			for stream := range want {
				s.write(stream, "placed", "paid")
			}
			s.write("order-failed", "bad")
			s.write("order-last", "placed")
			s.build()
			for _, stream := range []string{"order-deleted", "order-recreated"} {
				_, err := s.client.Delete(t.Context(), stream, eventstore.Any)
				require.NoError(t, err)
			}
			s.write("order-recreated", "placed")
			_, err := s.client.HardDelete(t.Context(), "order-tombstone", eventstore.Any)
			require.NoError(t, err)
			require.NoError(t, s.client.TruncateBefore(t.Context(), "order-truncated", 1))
			s.setRow("order-last", "wrong")
			s.isFixed.Store(true)

			different, errs := s.verify()
			require.Equal(t, []string{"order-last"}, different)
			require.Len(t, errs, len(want))
			for stream, wantErr := range want {
				require.ErrorIs(t, errs[stream], wantErr, stream)
				require.ErrorIs(t, s.repair(stream, "order-last"), wantErr, stream)
				require.Equal(t, "placed paid", s.row(stream))
			}
			require.Equal(t, "placed", s.row("order-last"))
			require.ErrorIs(t, s.repair("payment-1"), listener.ErrNotFollowed)
			require.ErrorIs(t, s.repair("order-unknown"), eventstore.ErrStreamNotFound)

			s.build()
			_, err = s.instance().ReplayFailed(t.Context())
			require.NoError(t, err)
			require.NoError(t, s.repair("order-failed"))
			require.Equal(t, "placed paid bad", s.row("order-failed"))
		})
	}
}

func TestAnEventThatIsSetAsideJustBeforeTheLockRefusesItsStream(t *testing.T) {
	for policy, wantErr := range map[listener.Policy]error{listener.RetryThenHold(1): listener.ErrHeld, listener.RetryThenSkip(1): listener.ErrGivenUp} {
		eachShop(t, func(t *testing.T, s *shop) {
			s.cfg.OnFailure = policy
			s.write("order-1", "placed")
			s.build()
			l := s.instanceOn(s.client, beforeLock{s.db, once(func() {
				s.write("order-1", "bad")
				s.build()
				s.isFixed.Store(true)
			})})
			require.ErrorIs(t, listener.Repair(t.Context(), l, orderRows, "order-1"), wantErr)
		})
	}
}

func TestAFailureOfTheProgramConcernsOnlyItsStream(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		for _, name := range []string{"read", "delete", "handler", "pick", "fine"} {
			s.write("order-"+name, "placed")
		}
		s.build()
		failFor := func(stream, name string) {
			if stream == "order-"+name {
				panic("a mistake")
			}
		}
		s.cfg.Pick = func(e eventstore.ResolvedEvent) bool {
			failFor(e.Event.Stream, "pick")
			return true
		}
		s.handle = func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			if e.Event.Stream == "order-handler" {
				return errors.New("a mistake")
			}
			return s.listType(ctx, tx, e)
		}
		rows := listener.Rows[*txData]{
			Read: func(ctx context.Context, tx *txData, stream string) (string, error) {
				failFor(stream, "read")
				return orderRows.Read(ctx, tx, stream)
			},
			Delete: func(ctx context.Context, tx *txData, stream string) error {
				defer failFor(stream, "delete")
				return orderRows.Delete(ctx, tx, stream)
			},
		}
		s.setRow("order-fine", "wrong")
		streams := []string{"order-read", "order-delete", "order-handler", "order-pick", "order-fine"}
		err := listener.Repair(t.Context(), s.instance(), rows, streams...)
		require.Equal(t, 4, strings.Count(err.Error(), "a mistake"), err)
		require.ErrorContains(t, err, `listener "l": repair "order-handler": handle the events: event 0: a mistake`)
		for _, stream := range streams {
			require.Equal(t, "placed", s.row(stream))
		}
	})
}

func TestARepairGivesTheHandlerTheEventsOfARun(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed", "$internal", "dropped", "paid")
		_, err := s.client.AppendOne(t.Context(), "order-1", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte("0@order-1")})
		require.NoError(t, err)
		s.cfg.Pick = func(e eventstore.ResolvedEvent) bool { return e.Event.Type != "dropped" }
		causation.Enable()
		var calls []eventstore.ResolvedEvent
		s.handle = func(ctx context.Context, _ *txData, e eventstore.ResolvedEvent) error {
			cause, _ := causation.Of(ctx)
			require.Equal(t, e.Event, cause.Event)
			if private.Session(s.client).Protocol().RecordPositions { // TCP
				e.Position = eventstore.Position{}
			}
			calls = append(calls, e.Clone())
			return nil
		}
		s.build()
		require.NoError(t, s.repair("order-1"))
		require.Len(t, calls, 4)
		require.Equal(t, calls[:2], calls[2:])
	})
}

func TestARepairKeepsToTheSizeOfABatch(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.cfg.SaveEvery = 2
		s.write("order-1", slices.Repeat([]string{"changed"}, 5)...)
		s.build()
		var sizes []int
		l, err := listener.NewTxBatch(s.client, s.cfg, s.db, func(_ context.Context, _ *txData, batch []eventstore.ResolvedEvent) error {
			sizes = append(sizes, len(batch))
			return nil
		})
		require.NoError(t, err)
		require.NoError(t, listener.Repair(t.Context(), l, orderRows, "order-1"))
		require.Equal(t, []int{2, 2, 1}, sizes)
	})
}

func TestAfterCommitRunsOnceAfterARepairAndNeverInVerify(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed")
		s.build()
		s.setRow("order-1", "wrong")
		var seenAfterCommit []string
		s.handle = func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			listener.AfterCommit(ctx, func() { seenAfterCommit = append(seenAfterCommit, s.row("order-1")) }) //nolint:contextcheck // that of the test
			return s.listType(ctx, tx, e)
		}
		s.requireDifferent("order-1")
		require.Empty(t, seenAfterCommit)

		lostReplies := 0
		s.db.after = func() error {
			lostReplies++
			if lostReplies < 3 {
				return errors.New("the reply was lost")
			}
			return nil
		}
		require.NoError(t, s.repair("order-1"))
		require.Equal(t, []string{"placed"}, seenAfterCommit)
	})
}

func TestAStreamHasTheLockForASecond(t *testing.T) {
	eachShop(t, func(t *testing.T, s *shop) {
		s.cfg.SaveEvery = 3
		s.write("order-long", slices.Repeat([]string{"changed"}, 100)...)
		s.write("order-short", "placed")
		s.build()
		s.setRow("order-long", "wrong")
		s.setRow("order-short", "wrong")
		s.handle = func(ctx context.Context, tx *txData, e eventstore.ResolvedEvent) error {
			time.Sleep(90 * time.Millisecond) // it ignores its context
			return s.listType(ctx, tx, e)
		}
		startedAt := time.Now()
		require.ErrorContains(t, s.repair("order-long", "order-short"), `"order-long": it needs the lock of the checkpoint for more than 1s`)
		require.Equal(t, 13*90*time.Millisecond, time.Since(startedAt))
		require.Equal(t, []string{"wrong", "placed"}, []string{s.row("order-long"), s.row("order-short")})
	})
}

func TestTheLimitsOfARepair(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed")
		s.build()
		for range 65 {
			_, err := s.client.AppendOne(t.Context(), "order-large", eventstore.Any, eventstore.EventData{Type: "large", Data: make([]byte, 1<<20-1000)})
			require.NoError(t, err)
		}
		require.ErrorContains(t, s.repair("order-large"), "more than 100000 events or 64 MiB")
	})
}

func TestAJobRefusesAListenerThatIsFarBehindButNotOneThatKeepsUp(t *testing.T) {
	testenv.FullLaneOnly(t)
	withShop(t, func(t *testing.T, s *shop) {
		s.handle = func(context.Context, *txData, eventstore.ResolvedEvent) error { return nil }
		writeMany := func() {
			for i := range 101 {
				s.write(fmt.Sprint("order-many", i), slices.Repeat([]string{"changed"}, 1000)...)
			}
		}
		s.write("order-1", "placed")
		s.build()
		overtaken := s.instanceOn(s.client, beforeLock{s.db, once(func() {
			writeMany()
			s.build()
		})})
		require.NoError(t, listener.Repair(t.Context(), overtaken, orderRows, "order-1"))
		writeMany()
		require.ErrorContains(t, s.repair("order-1"), "the listener is more than 100000 events behind")
	})
}

func TestAJobEndsWhenTheStoreStaysAway(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed")
		s.write("order-2", "placed")
		s.build()
		s.db.before = func() error { return listener.ErrStoreUnavailable }
		startedAt := time.Now()
		err := s.repair("order-1", "order-2")
		require.ErrorIs(t, err, listener.ErrStoreUnavailable)
		require.ErrorContains(t, err, `stopped at "order-1", which is stream 1 of 2`)
		require.InDelta(t, 11, time.Since(startedAt).Seconds(), 1)

		ended, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, listener.Repair(ended, s.instance(), orderRows, "order-1"), context.Canceled)
	})
}

func TestVerifyLogsItsProgress(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		for i := range 40 {
			s.write(fmt.Sprint("order-", i), "placed")
		}
		s.build()
		var log locked.Text
		s.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		s.handle = func(ctx context.Context, _ *txData, _ eventstore.ResolvedEvent) error {
			return pause.For(ctx, 500*time.Millisecond)
		}
		s.verify()
		require.Regexp(t, `is verifying its rows" listener=l streams=20 different=20 refused=0 percent=[4-7]\d\n`, log.String())
		require.Contains(t, log.String(), `has verified its rows" listener=l streams=40 different=40 refused=0`)
	})
}

func TestARepairRefusesACheckpointFromBeforeARestore(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.write("order-1", "placed", "paid")
		s.build()
		s.client = eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		s.write("order-1", "placed", "lost", "canceled")
		require.ErrorIs(t, s.repair("order-1"), eventstore.ErrHistoryChanged)
		require.Equal(t, "placed paid", s.row("order-1"))
	})
}

// withFollower gives a test a shop that runs on the leader, and a client that reads from a follower.
func withFollower(t *testing.T, test func(t *testing.T, s *shop, follower *eventstore.Client, lag, heal func())) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		id := nodes.Followers()[0]
		lag := func() {
			time.Sleep(100 * time.Millisecond) // it has what was written so far
			nodes.Partition(id)
		}
		test(t, newShop(t, nodes.Client(t)), nodes.ClientOf(t, id, eventstore.WithRequireLeader(false)), lag, nodes.Heal)
	})
}

func TestARepairWaitsForAFollowerThatLacksTheCheckpoint(t *testing.T) {
	withFollower(t, func(t *testing.T, s *shop, follower *eventstore.Client, lag, heal func()) {
		s.write("order-1", "placed")
		l := s.instance()
		keepRunning(t, l)
		require.NoError(t, catchUpWithin(t, l, time.Minute))
		lag()
		job := s.instanceOn(follower, beforeLock{s.db, once(func() {
			s.write("order-1", "paid")
			synctest.Wait()
			require.NoError(t, catchUpWithin(t, l, time.Minute))
			time.AfterFunc(time.Second, heal)
		})})
		startedAt := time.Now()
		require.NoError(t, listener.Repair(t.Context(), job, orderRows, "order-1"))
		require.GreaterOrEqual(t, time.Since(startedAt), time.Second)
		require.Equal(t, "placed paid", s.row("order-1"))
	})
}

func TestAJobSeesASkippedEventWhoseRecordTheFollowerLacks(t *testing.T) {
	withFollower(t, func(t *testing.T, s *shop, follower *eventstore.Client, lag, heal func()) {
		s.cfg.OnFailure = listener.RetryThenSkip(1)
		s.write("order-1", "placed", "bad")
		lag()
		l := s.instance()
		keepRunning(t, l)
		require.NoError(t, catchUpWithin(t, l, time.Minute))
		s.isFixed.Store(true)
		time.AfterFunc(2*time.Second, heal)
		s.client = follower
		_, errs := s.verify()
		require.ErrorIs(t, errs["order-1"], listener.ErrGivenUp)
	})
}
