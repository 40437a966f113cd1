package sqltest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// A handler selects the schema of a tenant, which can have a table of checkpoints too.
func TestAHandlersSearchPathDoesNotMoveTheCheckpoint(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		set      string
		hasTable bool
	}{
		"for the transaction": {`SET LOCAL search_path TO %s`, true},
		"for the session":     {`SET search_path TO %s`, true},
		"without the table":   {`SELECT set_config('search_path', '%s', true)`, false},
	} {
		each(t, name, onPostgres, func(t *testing.T, f *fixture) {
			tenant := f.role + "_tenant"
			f.exec(`CREATE VIEW ` + tenant + `.effects AS TABLE effects`)
			if c.hasTable {
				require.NoError(t, sqlstore.CreateTable(t.Context(), f.db, sqlstore.Postgres, tenant+".checkpoints"))
			}
			f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				if err := tx.write(ctx, fmt.Sprintf(c.set, tenant)); err != nil {
					return err
				}
				return apply(ctx, tx, e)
			})
			for range 3 {
				f.write(2)
				f.requireExact()
			}
			if c.hasTable {
				require.Equal(t, []int64{0}, f.numbers(f.db, `SELECT count(*) FROM `+tenant+`.checkpoints`))
			}
		})
	}
}

// A retry would repeat what the handler has committed, and a checkpoint would pass what it has rolled back. So Run ends.
func TestAHandlerMustNotEndItsTransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		statement string
		kinds     []storeKind
	}{
		{`COMMIT`, everywhere},
		{`ROLLBACK`, everywhere},
		{`COMMIT AND CHAIN`, onPostgres},
		{`ROLLBACK AND CHAIN`, onPostgres},
	} {
		each(t, c.statement, c.kinds, func(_ *testing.T, f *fixture) {
			f.requireRefusedEnd(func(ctx context.Context, tx txn) error { return tx.write(ctx, c.statement) })
		})
	}
	for name, commit := range map[string]bool{"method Commit": true, "method Rollback": false} {
		each(t, name, everywhere, func(_ *testing.T, f *fixture) {
			f.requireRefusedEnd(func(ctx context.Context, tx txn) error { return tx.end(ctx, commit) })
		})
	}
}

func (f *fixture) requireRefusedEnd(end func(context.Context, txn) error) {
	f.write(1)
	err := f.runToEnd(strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
		if err := apply(ctx, tx, e); err != nil {
			return err
		}
		return end(ctx, tx)
	})
	require.ErrorIs(f.t, err, eventstore.ErrArgument)
	require.LessOrEqual(f.t, len(f.effects()), 1)
	require.Zero(f.t, f.stored())
}

// The functions of a transaction that fails, in the handler or at its commit, are dropped.
func TestAfterCommitRunsOnlyForCommittedRows(t *testing.T) {
	t.Parallel()
	each(t, "bad events and a cut", onPostgres, func(t *testing.T, f *fixture) {
		f.append(goodEvent, breaksCommit, goodEvent, goodEvent, breaksCheck, goodEvent)
		f.proxy.arm(beforeCommit("insert into effects"), (*link).cut)
		called := make(chan int64, 100)
		f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
			listener.AfterCommit(ctx, func() { called <- e.Event.Number })
			return errors.Join(apply(ctx, tx, e), misbehave(ctx, tx, e))
		})
		f.requireExact()
		f.await("the functions", func() bool { return len(called) >= len(f.good()) })
		for _, n := range f.good() {
			require.Equal(t, n, <-called)
		}
		require.True(t, f.proxy.hasFired())
	})
}

// One read model is rebuilt, which takes longer than the test. The application and another listener still get to write.
func TestARebuildInSQLiteLetsOthersWrite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaSQLite)
	f.exec(`CREATE TABLE history (n)`)
	history := make([]eventstore.EventData, 2000)
	for i := range history {
		history[i].Type = goodEvent
	}
	for range 10 {
		_, err := f.client.Append(t.Context(), "history", eventstore.Any, history)
		require.NoError(t, err)
	}
	s := f.open("")
	rebuild := f.follow(s, listener.Config{Stream: "history"}, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
		time.Sleep(5 * time.Millisecond)
		return tx.write(ctx, `INSERT INTO history VALUES ($1)`, e.Event.Number)
	})
	f.await("the rebuild", func() bool { return rebuild.Status().Handled > 0 })
	f.follow(s, strict(), apply)
	for range 3 {
		before := rebuild.Status().Handled
		f.await("more of the rebuild", func() bool { return rebuild.Status().Handled > before })
		f.exec(`INSERT INTO history VALUES (-1)`) // fails after its busy_timeout
		f.write(1)
		f.requireExact()
	}
	require.Less(t, rebuild.Status().Handled, int64(10*len(history)))
}

// The cost of a live event is mostly its round trips.
func TestRoundTripsOfALiveEvent(t *testing.T) {
	t.Parallel()
	for kind, limit := range map[storeKind]int{viaSQL: 5, viaQueue: 2} {
		each(t, fmt.Sprint("at most ", limit), []storeKind{kind}, func(t *testing.T, f *fixture) {
			cfg := strict()
			cfg.LeaseTTL = time.Hour
			l := f.follow(f.open(""), cfg, apply)
			var counts []int
			for range 30 {
				before, _ := f.proxy.traffic()
				f.write(1)
				f.await("the event", func() bool { return l.Status().Handled == f.written })
				after, _ := f.proxy.traffic()
				counts = append(counts, after-before)
			}
			// Other work only adds to a count: the first event prepares statements, and each second the listener reads its
			// checkpoint. On a busy machine that can affect most events.
			fewest := slices.Min(counts)
			require.LessOrEqual(t, fewest, limit, "round trips: %v", counts)
			require.Positive(t, fewest)
			f.requireExact()
		})
	}
}
