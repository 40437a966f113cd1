package sqltest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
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
