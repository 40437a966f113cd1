package pgxstore_test

import (
	"context"
	"database/sql"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// The mark in the owner column, the keys in a membership record and the keys of the lock are stored formats. The two tests
// below are their samples, so do not change their text.
func TestThePromisesThatThisReleaseWrites(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	pod := r.newPod("a", "")
	pod.follow(takeoverConfig("a"))
	require.Equal(t, "a", r.nextHandler())

	key := r.text(`SELECT token % 65536 FROM checkpoints WHERE name = 'orders'`)
	require.Equal(t, "a (lease of +1h0m0s)", r.leaseOwner())
	require.Equal(t, "1702063220 "+key+" 2", r.text(`SELECT concat_ws(' ', classid, objid, objsubid)`+takeoverLocks, r.schema+"a"))

	cfg := takeoverConfig("a")
	cfg.Name = "split"
	cfg.Partitions = 2
	cfg.Where = eventstore.Category("none")
	pod.follow(cfg)
	r.await(`SELECT coalesce(record->>'lockKey', '0') = $1 AND to_timestamp((record->>'lockedAt')::bigint / 1000) > now() - interval '1 h'
		FROM (SELECT split_part(checkpoint, ' with ', 2)::jsonb AS record FROM checkpoints WHERE name = 'split/instance-0') AS seat`, key)
}

func TestStoredPromisesLastAsLongAsTheirLock(t *testing.T) {
	t.Parallel()
	const inAnHour = `(extract(epoch FROM clock_timestamp()) * 1000)::bigint + 3600000`
	for name, test := range map[string]struct {
		partitions, key int
		row             string
	}{
		"a lease": {0, 4660, `'orders', NULL, 'a (lease of +1h0m0s)', 117927695829242420, ` + inAnHour},
		"a membership record": {2, 65535, `'orders/instance-0',
			'at 7 with {"id":"4f2a","ttlMilliseconds":3600000,"partitions":[0,1],"lockKey":65535,"lockedAt":4952154750914}', '', 0, 0`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newTakeoverRig(t, nil)
			holder, err := r.pool.Begin(t.Context())
			require.NoError(t, err)
			defer func() { _ = holder.Rollback(t.Context()) }()
			_, err = holder.Exec(t.Context(), `SELECT pg_advisory_xact_lock_shared(1702063220, $1)`, test.key)
			require.NoError(t, err)
			r.exec(`INSERT INTO checkpoints (name, checkpoint, owner, token, expires) VALUES (` + test.row + `)`)

			cfg := takeoverConfig("b")
			cfg.Partitions = test.partitions
			r.newPod("b", "").follow(cfg)
			r.write(10)
			time.Sleep(takeoverLookTime)
			require.Equal(t, "0", r.text(`SELECT count(*) FROM handled`))

			require.NoError(t, holder.Rollback(t.Context()))
			r.awaitRows()
		})
	}
}

// Older releases and package sqlstore write such a lease, and hold no lock.
func TestAnotherInstanceThatLooksIsNotTakenForTheHolder(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	looker, err := r.pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = looker.Rollback(t.Context()) }()
	require.NoError(t, errorOf(looker.Exec(t.Context(), `SELECT pg_advisory_xact_lock(1702063220, 4661)`)))
	r.exec(`INSERT INTO checkpoints (name, owner, token, expires)
		VALUES ('orders', 'a (lease of +1h0m0s)', 4661, (extract(epoch FROM clock_timestamp()) * 1000)::bigint + 3600000)`)

	r.newPod("b", "").follow(takeoverConfig("b"))
	r.write(10)
	r.awaitRows()
}

func TestALeaseWithoutAPromiseHasToExpire(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	_, err := r.newPod("a", "").store.Acquire(t.Context(), "orders", "a", takeoverTTL)
	require.NoError(t, err)

	r.newPod("b", "").follow(takeoverConfig("b"))
	time.Sleep(takeoverLookTime)
	require.Equal(t, "a (lease of 1h0m0s)", r.leaseOwner())
}

func TestAStandbyWithSQLStoreTakesOverEarlyAndPromisesNothing(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	a := r.newPod("a", "")
	a.follow(takeoverConfig("a"))
	require.Equal(t, "a", r.nextHandler())

	db := stdlib.OpenDBFromPool(r.pool)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	store, err := sqlstore.New(t.Context(), db, sqlstore.Postgres, "checkpoints")
	require.NoError(t, err)
	l, err := listener.NewTx(r.client, takeoverConfig("b"), store, func(ctx context.Context, tx *sql.Tx, e eventstore.ResolvedEvent) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO handled VALUES ($1::text::bigint, 'b')`, string(e.Event.Data))
		return err
	})
	require.NoError(t, err)
	r.run(l)

	a.cutOff()
	require.Equal(t, "b", r.nextHandler())
	require.Equal(t, "b (lease of 1h0m0s)", r.leaseOwner())
}

func TestListenersThatPromiseNothing(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	pod := r.newPod("a", "")

	plain := takeoverConfig("a")
	plain.Name = "plain"
	plain.Store = pod.store
	l, err := listener.New(r.client, plain, func(context.Context, eventstore.ResolvedEvent) error { return nil })
	require.NoError(t, err)
	r.run(l)

	short := takeoverConfig("a")
	short.LeaseTTL = 2 * time.Second
	pod.follow(short)

	require.Equal(t, "a", r.nextHandler())
	require.NoError(t, l.WaitFor(t.Context(), "order-0", 0))
	require.Equal(t, "0", r.text(`SELECT count(*) FROM checkpoints WHERE owner LIKE '%+%'`))
	require.Equal(t, "0", r.text(`SELECT count(*)`+takeoverLocks, r.schema+"a"))
}

func TestWhichRolesPromise(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	name := r.schema // also of a role, and of a database in which PUBLIC can lose rights
	r.exec(`CREATE DATABASE ` + name)
	r.connect(shared, name)
	r.createTables()
	r.exec(`CREATE ROLE ` + name + ` LOGIN; GRANT USAGE ON SCHEMA ` + name + ` TO ` + name + `;
		GRANT SELECT, INSERT, UPDATE ON checkpoints, handled TO ` + name)

	deny := func(right string) [2]string {
		return [2]string{`REVOKE ` + right + ` FROM PUBLIC`, `GRANT ` + right + ` TO PUBLIC`}
	}
	limit := func(object string) [2]string {
		return [2]string{`ALTER ` + object + ` CONNECTION LIMIT 50`, `ALTER ` + object + ` CONNECTION LIMIT -1`}
	}

	for i, test := range []struct {
		changeAndUndo [2]string
		locks         string
		ttl           string
	}{
		{deny(`SELECT ON pg_locks, pg_stat_activity`), "1", "+1h0m0s"},
		{deny(`SELECT ON pg_roles`), "0", "1h0m0s"},
		{deny(`EXECUTE ON FUNCTION pg_advisory_lock_shared(int, int)`), "0", "1h0m0s"},
		{deny(`EXECUTE ON FUNCTION pg_try_advisory_lock(int, int)`), "0", "1h0m0s"},
		{limit(`ROLE ` + name), "0", "1h0m0s"},
		{limit(`DATABASE ` + name), "0", "1h0m0s"},
	} {
		change := test.changeAndUndo[0]
		r.exec(change)
		owner := strconv.Itoa(i)
		_, stop := r.newPod(owner, "user="+name).follow(takeoverConfig(owner))

		require.Equal(t, owner, r.nextHandler(), change)
		require.Equal(t, owner+" (lease of "+test.ttl+")", r.leaseOwner(), change)
		require.Equal(t, test.locks, r.text(`SELECT count(*)`+takeoverLocks, r.schema+owner), change)

		stop()
		r.exec(test.changeAndUndo[1])
	}
}

func TestListenersOnAPoolShareOneConnectionUntilTheLastStops(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	pod := r.newPod("a", "pool_max_conns=2")
	var stops []func()
	for i := range 20 {
		cfg := takeoverConfig("a")
		cfg.Name = "model" + strconv.Itoa(i)
		_, stop := pod.follow(cfg)
		stops = append(stops, stop)
	}
	r.await(`SELECT count(*) = 20 FROM checkpoints WHERE owner LIKE '%+%'`)
	session := r.text(`SELECT pid`+takeoverLocks, r.schema+"a")

	for _, stop := range stops[1:] {
		stop()
	}
	require.Equal(t, session, r.text(`SELECT pid`+takeoverLocks, r.schema+"a"))

	stops[0]()
	pod.pool.Close()
	require.Zero(t, pod.open.Load())
	r.await(`SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = $1`, r.schema+"a")
}

func TestTheLockOutlastsThePoolsLimitsAndIsTakenAgain(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	r.newPod("a", "pool_max_conn_lifetime=100ms pool_health_check_period=50ms").follow(takeoverConfig("a"))
	r.awaitLocks("a", 1)

	session := r.text(`SELECT pid`+takeoverLocks, r.schema+"a")
	time.Sleep(500 * time.Millisecond)
	require.Equal(t, session, r.text(`SELECT pid`+takeoverLocks, r.schema+"a"))

	r.exec(`SELECT pg_terminate_backend(` + session + `)`)
	r.await(`SELECT pid <> `+session+takeoverLocks, r.schema+"a")
}

// The replica that seemed dead still has its lease in memory, and tries to handle the same events as its successor.
func TestAWrongGuessCostsAHandoverButNoRow(t *testing.T) {
	t.Parallel()
	r := newTakeoverRig(t, nil)
	a := r.newPod("a", "")
	old, _ := a.follow(takeoverConfig("a"))
	require.Equal(t, "a", r.nextHandler())
	r.newPod("b", "").follow(takeoverConfig("b"))

	a.cutOff()
	r.await(`SELECT owner LIKE 'b %' FROM checkpoints WHERE name = 'orders'`)
	a.isCutOff.Store(false)

	isStandby := func() bool {
		r.write(1)
		return old.Status().State == listener.StateWaiting
	}
	for deadline := time.Now().Add(time.Minute); !isStandby(); time.Sleep(20 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "the old holder has not noticed the takeover")
	}
	require.Equal(t, "b", r.nextHandler())
	require.Equal(t, "1", r.text(`SELECT count(*) FROM handled WHERE owner = 'a'`))
	r.awaitLocks("a", 0) // although it has never released its lease
}

// No token fences the writes of a patch, so they could overwrite the rows of a standby that has taken over by mistake.
func TestAPatchWithdrawsThePromise(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{0, 2} {
		r := newTakeoverRig(t, nil)
		cfg := takeoverConfig("a")
		cfg.Partitions = partitions
		l, _ := r.newPod("a", "").follow(cfg)
		require.Equal(t, "a", r.nextHandler())

		const promises = `SELECT count(*) FROM checkpoints WHERE owner LIKE '%+%' OR checkpoint LIKE '%lockedAt%'`
		duringPatch := -1
		_, err := l.RunPatch(t.Context(), listener.PatchConfig{}, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			return r.pool.QueryRow(ctx, promises).Scan(&duringPatch)
		})
		require.NoError(t, err)
		require.Zero(t, duringPatch)

		require.Equal(t, "a", r.nextHandler())
		require.NotEqual(t, "0", r.text(`SELECT count(*) FROM checkpoints WHERE owner LIKE '%+%'`))
	}
}

// Each of these frees all locks. The holder reaches the database later than the standby, and must still keep its lease.
func TestAHolderKeepsItsLeaseWhenTheDatabaseComesBack(t *testing.T) {
	t.Parallel()
	for name, disrupt := range map[string]func(*testing.T, *takeoverPod, *postgres.Server) *postgres.Server{
		"restart": func(t *testing.T, a *takeoverPod, server *postgres.Server) *postgres.Server {
			a.isCutOff.Store(true)
			require.NoError(t, server.Restart(false))
			return server
		},
		// The new server was started before the holder's last commit. The old one keeps running, and so does the holder's
		// connection with the lock.
		"failover": func(t *testing.T, a *takeoverPod, server *postgres.Server) *postgres.Server {
			r := a.rig
			replica, err := server.Replica()
			require.NoError(t, err)
			t.Cleanup(func() { assert.NoError(t, replica.Stop()) })
			require.Equal(t, "a", r.nextHandler())

			r.connect(replica, "postgres")
			r.exec(`ALTER SYSTEM SET primary_conninfo = '` + server.Source("postgres") + `'`)
			r.exec(`SELECT pg_reload_conf()`)
			r.awaitRows()
			a.isCutOff.Store(true)
			require.NoError(t, replica.Promote())
			return replica
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := postgres.Run(t)
			r := newTakeoverRig(t, server)
			a := r.newPod("a", "")
			_, stopA := a.follow(takeoverConfig("a"))
			require.Equal(t, "a", r.nextHandler())
			const token = `SELECT token FROM checkpoints WHERE name = 'orders'`
			before := r.text(token)

			server = disrupt(t, a, server)
			defer stopA()
			a.socket.Store(new(server.Socket()))
			a.pool.Reset()
			r.connect(server, "postgres")
			r.newPod("b", "").follow(takeoverConfig("b"))
			time.Sleep(takeoverLookTime)
			require.Equal(t, before, r.text(token))

			// Its next commit renews the promise, so a later death is noticed again.
			a.isCutOff.Store(false)
			r.awaitLocks("a", 1)
			for r.nextHandler() == "a" && r.leaseOwner() != "a (lease of +1h0m0s)" {
				continue
			}
			require.Equal(t, before, r.text(token))
			a.cutOff()
			require.Equal(t, "b", r.nextHandler())
			a.isCutOff.Store(false)
		})
	}
}

// A goroutine that waited on the lock's socket would stop the clock of the bubble, and the test would hang.
func TestTheLockLetsVirtualTimePass(t *testing.T) {
	t.Parallel()
	postgres.Need(t)
	require.NoError(t, startShared())
	synctest.Test(t, func(t *testing.T) {
		r := newTakeoverRig(t, nil, eventstoretest.InMemory())
		r.newPod("a", "").follow(takeoverConfig("a"))
		require.Equal(t, "a", r.nextHandler())

		time.Sleep(time.Minute)
		require.Equal(t, "a (lease of +1h0m0s)", r.leaseOwner())
		r.awaitLocks("a", 1)
	})
}
