package sqltest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

func (d database) pool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), d.source)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// inPgxTx calls do in a transaction of pgxstore, which saves the checkpoint after event 0.
func (f *fixture) inPgxTx(do func(*pgxstore.Tx)) error {
	store := f.open("").plain().(*pgxstore.Store)
	return store.InTx(f.t.Context(), checkpoint, func(tx *pgxstore.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		do(tx)
		return eventstore.After(0), nil
	})
}

func errorOf[T any](_ T, err error) error { return err }

// The error of a queued statement arrives while a later event is handled: in its query, in a later chunk or at the commit.
func TestAQueuedStatementIsChargedToItsEvent(t *testing.T) {
	t.Parallel()
	for name, queriesEvery := range map[string]int64{"without queries": 1 << 62, "with queries": 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, viaQueue)
			for _, good := range []int{3, 1500, 0, 499, 1100} {
				f.append(append(slices.Repeat([]string{goodEvent}, good), breaksCheck)...)
			}
			f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				var err error
				if e.Event.Number%queriesEvery == 0 {
					err = tx.exec(ctx, `SELECT 1`)
				}
				return errors.Join(err, apply(ctx, tx, e), misbehave(ctx, tx, e))
			})
			f.requireExact()
		})
	}
}

// Queue sends while the handler runs, so only a bounded part of what it was given is still in memory. Large results must
// not block that.
func TestQueueHoldsBoundedMemory(t *testing.T) {
	t.Parallel()
	const held = 5 << 20 // four chunks, each of which ends with the statement that exceeds 1 MiB
	for name, c := range map[string]struct {
		statement string
		size      int
	}{
		"large arguments": {`SELECT length($1::text)`, 100_000},
		"large results":   {`SELECT $1::text`, 100_000},
		"small arguments": {`SELECT length($1::text)`, 500},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, viaQueue)
			argument := strings.Repeat("x", c.size)
			require.NoError(t, f.inPgxTx(func(tx *pgxstore.Tx) {
				for queued := 0; queued < testenv.ByLane(3, 30)*held; queued += c.size {
					_, sent := f.proxy.traffic()
					require.Less(t, queued-sent, held)
					tx.Queue(c.statement, argument)
				}
			}))
		})
	}
}

// Each transaction gets another connection, which has other prepared statements.
// With the old type, the statement would succeed and store a wrong value.
func TestQueueUsesTheTypesOfAMigration(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from, to, want string
		value          any
	}{
		{"INT", "NUMERIC", "12.75", 12.75},
		{"BIGINT", "FLOAT8", "12.75", 12.75},
		{"INT", "TEXT", "'007'", "007"},
		{"TIMESTAMP", "TIMESTAMPTZ", "'2020-01-02 01:00+00'", time.Date(2020, 1, 2, 3, 0, 0, 0, time.FixedZone("", 7200))},
	} {
		each(t, c.from+" to "+c.to, []storeKind{viaQueue}, func(t *testing.T, f *fixture) {
			f.exec(`ALTER TABLE effects ADD COLUMN more ` + c.from)
			f.follow(f.open(""), strict(), func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
				return tx.write(ctx, `INSERT INTO effects (n, more) VALUES ($1, $2)`, e.Event.Number, c.value)
			})
			f.write(1)
			f.requireExact()
			f.exec(`ALTER TABLE effects ALTER more TYPE ` + c.to + ` USING NULL`)
			f.write(1)
			f.requireExact()
			require.Equal(t, []int64{1}, f.numbers(f.db, `SELECT n FROM effects WHERE more = `+c.want))
		})
	}
}

func TestPgxstoreWorksBehindAPooler(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{"", " default_query_exec_mode=cache_describe"} {
		each(t, "settings"+settings, []storeKind{viaPgx, viaQueue}, func(t *testing.T, f *fixture) {
			pooled := behindPooler(t, f.direct, 3)
			pooled.source += settings
			f.source = pooled.source
			require.NoError(t, pgxstore.CreateTable(t.Context(), pooled.pool(t), "other"))
			cfg := strict()
			cfg.SaveEvery = 3
			for _, s := range []anyStore{f.open(""), f.open("")} {
				f.follow(s, cfg, func(ctx context.Context, tx txn, e eventstore.ResolvedEvent) error {
					return errors.Join(apply(ctx, tx, e), misbehave(ctx, tx, e))
				})
			}
			for _, eventType := range []string{breaksCheck, breaksCommit, returnsError} {
				f.write(20)
				f.append(eventType)
			}
			f.requireExact()
		})
	}
}

// A rolling deployment replaces one store by the other and back, on the same table. Both run at times.
func TestSwitchingBetweenTheStores(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaSQL)
	stopPrevious := func() {}
	for _, kind := range []storeKind{viaSQL, viaQueue, viaSQL, viaQueue} {
		f.kind = kind
		l, err := f.open("").newTx(f.client, strict(), apply)
		require.NoError(t, err)
		f.run(l)
		f.write(200)
		f.await("the lease or its owner", func() bool {
			s := l.Status()
			return s.State == listener.StateFollowing || strings.Contains(s.Next, "lease of")
		})
		f.write(200)
		stopPrevious()
		stopPrevious = f.stopLast
		f.write(10)
		f.requireExact()
		f.await("events in the new instance", func() bool { return l.Status().Handled > 0 })
	}
}
