package sqltest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// eachFreeze runs a test in which one connection freezes at a place, and one in which all open connections do.
func eachFreeze(t *testing.T, kinds []storeKind, places map[string]place, test func(f *fixture, arm func())) {
	t.Helper()
	for name, at := range places {
		each(t, name+"/one connection", kinds, func(t *testing.T, f *fixture) {
			test(f, func() { f.proxy.arm(at, (*link).freeze) })
			require.True(t, f.proxy.hasFired())
		})
		each(t, name+"/all connections", testenv.ByLane(kinds[len(kinds)-1:], kinds), func(t *testing.T, f *fixture) {
			test(f, func() { f.proxy.arm(at, f.proxy.freezeAll) })
			require.True(t, f.proxy.hasFired())
		})
	}
}

// A connection stops answering, and the server does not notice either. The listener continues on a new one, without
// another instance to take over.
func TestSilenceInATransaction(t *testing.T) {
	t.Parallel()
	const text = "insert into effects"
	eachFreeze(t, onPostgres, map[string]place{
		"at BEGIN":          beforeStatement("begin"),
		"at a statement":    beforeStatement(text),
		"inside a pipeline": insidePipeline(text),
		"before COMMIT":     beforeCommit(text),
		"after COMMIT":      afterCommit(text),
	}, func(f *fixture, arm func()) {
		f.follow(f.open(""), shortLease(), apply)
		f.write(1)
		f.awaitCheckpoint()
		arm()
		f.write(5)
		f.await("the silence", f.proxy.hasFired)
		f.write(5)
		f.requireExact()
	})
}

// The same in the calls of a listener without transactions.
func TestSilenceInTheStore(t *testing.T) {
	t.Parallel()
	const save, acquire, renew = "set checkpoint", "set owner", "set expires"
	eachFreeze(t, bothStores, map[string]place{
		"at the start of Acquire": beforeStatement("checkpoints"),
		"after Acquire":           afterCommit(acquire),
		"inside Renew":            insidePipeline(renew),
		"at Save":                 beforeStatement(save),
		"inside Save":             insidePipeline(save),
		"after Save":              afterCommit(save),
	}, func(f *fixture, arm func()) {
		s := f.open("")
		arm()
		f.write(5)
		cfg := shortLease()
		cfg.SaveEvery = 1
		f.followPlainly(s, cfg)
		f.await("the silence", f.proxy.hasFired)
		f.write(5)
		f.requireExact()
	})
}

// The row has no owner whose lease could tell how long to wait for the frozen transaction.
func TestSilenceAfterALeaseWasReleased(t *testing.T) {
	t.Parallel()
	eachFreeze(t, bothStores, map[string]place{"inside Acquire": insidePipeline("set owner")}, func(f *fixture, arm func()) {
		lease, err := f.checkpoints.Acquire(f.t.Context(), checkpoint, "stopped", time.Hour)
		require.NoError(f.t, err)
		require.NoError(f.t, lease.Release(f.t.Context()))
		arm()
		f.follow(f.open(""), shortLease(), apply)
		f.write(5)
		f.requireExact()
	})
}

// Only an answer renews the lease, so the status does not say "following" while the whole database is silent.
func TestSilenceIsReported(t *testing.T) {
	t.Parallel()
	each(t, "in a transaction", onPostgres, func(_ *testing.T, f *fixture) {
		l := f.follow(f.open(" connect_timeout=2"), shortLease(), apply)
		f.proxy.arm(beforeCommit("insert into effects"), func(at *link) {
			f.proxy.freezeAll(at)
			f.proxy.isSilent = true
		})
		f.write(5)
		f.await("the silence", f.proxy.hasFired)
		f.await("the loss of the lease", func() bool {
			s := l.Status()
			return s.State == listener.StateWaiting && s.Problem != ""
		})
		time.Sleep(5 * leaseTTL) // until connections that will never be answered fill the pool
		f.proxy.locked(func() { f.proxy.isSilent = false })
		f.requireExact()
	})
}

// A database that works on a transaction is not silent. The transaction commits, although it outlasts the lease and
// another instance is waiting.
func TestATransactionMayOutlastTheLease(t *testing.T) {
	t.Parallel()
	longStatement := func(ctx context.Context, tx txn) error {
		return tx.write(ctx, `SELECT pg_sleep($1)`, 1.5*leaseTTL.Seconds())
	}
	manyStatements := func(ctx context.Context, tx txn) (err error) {
		for i := 0; i < 15 && err == nil; i++ {
			time.Sleep(leaseTTL / 10)
			err = tx.exec(ctx, `SELECT 1`)
		}
		return err
	}
	for name, c := range map[string]struct {
		kinds []storeKind
		work  func(context.Context, txn) error
	}{
		"one statement":   {onPostgres, longStatement},
		"many statements": {everywhere, manyStatements},
	} {
		each(t, name, c.kinds, func(_ *testing.T, f *fixture) {
			f.write(3)
			for _, s := range []anyStore{f.open(""), f.open("")} {
				f.follow(s, shortLease(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
					err := apply(ctx, tx, e)
					if err != nil || e.Event.Number != 1 {
						return err
					}
					return c.work(ctx, tx)
				})
			}
			f.requireExact()
		})
	}
}

// A job's connection goes silent after the TRUNCATE of its Reset, whose lock blocks the listener and all queries.
func TestASilentResetGivesUpItsLocks(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		at         place
		partitions int
	}{
		"between requests":  {afterRequest("truncate"), 0},
		"inside a pipeline": {insidePipeline("truncate"), 0},
		"with partitions":   {afterRequest("truncate"), 2},
	} {
		each(t, name, bothStores, func(t *testing.T, f *fixture) {
			cfg := shortLease()
			cfg.Partitions = c.partitions
			f.write(3)
			f.follow(f.open(""), cfg, apply)
			f.await("the rows", f.hasAllRows)

			newJob := func() func(context.Context) error {
				s := f.open("")
				l, err := s.newTx(f.client, cfg, apply)
				require.NoError(t, err)
				return func(ctx context.Context) error {
					return s.reset(ctx, l, func(ctx context.Context, tx txn) error { return tx.exec(ctx, `TRUNCATE effects`) })
				}
			}
			silentJob := newJob()
			ctx, cancel := context.WithTimeout(t.Context(), 2*hangTimeout)
			var resetting sync.WaitGroup
			defer resetting.Wait()
			defer cancel()
			f.proxy.arm(c.at, (*link).freeze)
			resetting.Go(func() { _ = silentJob(ctx) })
			f.await("the silence", f.proxy.hasFired)

			f.session()(`BEGIN; SET LOCAL lock_timeout = '1min'; LOCK effects IN ACCESS SHARE MODE; COMMIT`)
			if c.partitions > 0 { // they wait until a Reset has ended
				require.NoError(t, newJob()(ctx))
			}
			f.write(3)
			f.await("the later rows", f.hasAllRows)
		})
	}
}

// The listener's transactions have an idle limit, with or without a lease. A program's own call of InTx has none, even
// with the context of a listener's callback.
func TestIdleLimitsOfTransactions(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	store := f.open("").plain().(*pgxstore.Store)
	limits := map[string]string{}
	record := func(ctx context.Context, tx *pgxstore.Tx, name string) error {
		var limit string
		err := tx.QueryRow(ctx, `SHOW idle_in_transaction_session_timeout`).Scan(&limit)
		limits[name] = limit
		return err
	}
	recordWithOwnCall := func(ctx context.Context, tx *pgxstore.Tx, name string) error {
		return errors.Join(record(ctx, tx, name), store.InTx(ctx, "own", func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			return at, record(ctx, tx, "InTx in "+name)
		}))
	}
	cfg := strict()
	cfg.LeaseTTL = 70 * time.Second
	f.append("bad")
	phase := "Run"
	l, err := listener.NewTx(f.client, cfg, store, func(ctx context.Context, tx *pgxstore.Tx, _ eventstore.ResolvedEvent) error {
		err := recordWithOwnCall(ctx, tx, phase)
		if phase == "Run" {
			return errors.New("bad event")
		}
		return err
	})
	require.NoError(t, err)
	f.run(l)
	f.awaitCheckpoint()
	f.stopLast()
	phase = "ReplayFailed"
	require.NoError(t, errorOf(l.ReplayFailed(t.Context())))
	require.NoError(t, listener.Reset(t.Context(), l, func(ctx context.Context, tx *pgxstore.Tx) error { return recordWithOwnCall(ctx, tx, "Reset") }))

	require.Equal(t, map[string]string{
		"Run": "70s", "ReplayFailed": "70s", "Reset": "70s", "InTx in Run": "0", "InTx in ReplayFailed": "0", "InTx in Reset": "0",
	}, limits)
}

// A read locks no row, but its transaction would block a migration of the table for hours.
func TestASilentReadGivesUpItsLock(t *testing.T) {
	t.Parallel()
	testenv.FullLaneOnly(t)
	each(t, "Load", bothStores, func(t *testing.T, f *fixture) {
		store := f.open("").plain()
		require.NoError(t, store.Save(t.Context(), checkpoint, eventstore.Start))
		f.proxy.arm(afterRequest("select checkpoint"), (*link).freeze)
		require.ErrorContains(t, errorOf(store.Load(t.Context(), checkpoint)), "the database has not answered")
		f.session()(`BEGIN; SET LOCAL lock_timeout = '1min'; LOCK checkpoints; COMMIT`)
	})
}
