package sqltest

import (
	"context"
	"crypto/rand"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/storetest"
)

func TestPgxstoreFollowsTheRulesOfStores(t *testing.T) {
	t.Parallel()
	d := postgres(t)
	effects(t, d, d.open(t)) // creates the table
	storetest.RunTx(t, func(t *testing.T) listener.TxStore[*pgxstore.Tx] {
		pool := d.pool(t)
		require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
		s, err := pgxstore.New(t.Context(), pool, "checkpoints")
		require.NoError(t, err)
		return s
	}, storetest.Effects[*pgxstore.Tx]{
		Put: func(_ context.Context, tx *pgxstore.Tx, key, value string) error {
			tx.Queue(`INSERT INTO effects VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v`, key, value)
			return nil
		},
		Get: func(ctx context.Context, tx *pgxstore.Tx, key string) (value string, err error) {
			err = tx.QueryRow(ctx, `SELECT coalesce((SELECT v FROM effects WHERE k = $1), '')`, key).Scan(&value)
			return value, err
		},
	})
}

func (d database) pool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), d.source)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func TestPgxstoreChecksItsArguments(t *testing.T) {
	t.Parallel()
	pool := newFixture(t, viaQueue).direct.pool(t)
	require.ErrorContains(t, errorOf(pgxstore.New(t.Context(), pool, "missing")), "create it with CreateTable")
	require.ErrorContains(t, errorOf(pgxstore.New(t.Context(), pool, "effects")), "wrong columns")
	require.ErrorIs(t, errorOf(pgxstore.New(t.Context(), pool, `a"b`)), eventstore.ErrArgument)
	require.ErrorIs(t, errorOf(pgxstore.New(t.Context(), nil, "a")), eventstore.ErrArgument)
	require.ErrorIs(t, pgxstore.CreateTable(t.Context(), nil, "a"), eventstore.ErrArgument)
}

// inPgxTx calls do in a transaction of pgxstore, which saves the checkpoint after event 0.
func (f *fixture) inPgxTx(do func(*pgxstore.Tx)) error {
	store := f.open("").plain().(*pgxstore.Store)
	return store.InTx(f.t.Context(), checkpoint, func(tx *pgxstore.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		do(tx)
		return eventstore.After(0), nil
	})
}

// Each case must leave the rows 1, 2 and 3, in this order.
func TestQueueMixesWithOtherCalls(t *testing.T) {
	t.Parallel()
	for name, do := range map[string]func(*testing.T, *pgxstore.Tx){
		"Exec and QueryRow": func(t *testing.T, tx *pgxstore.Tx) {
			tx.Queue(addEffect, 0)
			tag, err := tx.Exec(t.Context(), `UPDATE effects SET n = 1`)
			require.NoError(t, err)
			require.EqualValues(t, 1, tag.RowsAffected())
			tx.Queue(addEffect, 2)
			var sum int
			require.NoError(t, tx.QueryRow(t.Context(), `SELECT sum(n) FROM effects`).Scan(&sum))
			tx.Queue(addEffect, sum)
		},
		"SendBatch": func(t *testing.T, tx *pgxstore.Tx) {
			tx.Queue(addEffect, 1)
			var b pgx.Batch
			b.Queue(`INSERT INTO effects (n) SELECT n + $1 FROM effects`, 1)
			results := tx.SendBatch(t.Context(), &b)
			tx.Queue(addEffect, 3)
			require.NoError(t, results.Close())
		},
		"CopyFrom": func(t *testing.T, tx *pgxstore.Tx) {
			tx.Queue(addEffect, 1)
			_, err := tx.CopyFrom(t.Context(), pgx.Identifier{"effects"}, []string{"n"}, pgx.CopyFromRows([][]any{{2}}))
			require.NoError(t, err)
			tx.Queue(addEffect, 3)
		},
		"Prepare and Conn": func(t *testing.T, tx *pgxstore.Tx) {
			tx.Queue(`CREATE VIEW queued AS TABLE effects`)
			_, err := tx.Prepare(t.Context(), "add", `INSERT INTO queued (n) VALUES ($1)`)
			require.NoError(t, err)
			tx.Queue(addEffect, 1)
			_, err = tx.Conn().Exec(t.Context(), "add", 2)
			require.NoError(t, err)
			tx.Queue(addEffect, 3)
		},
		"open rows": func(t *testing.T, tx *pgxstore.Tx) {
			tx.Queue(addEffect, 1)
			rows, err := tx.Query(t.Context(), `SELECT n + i FROM effects, generate_series(1, 2) i ORDER BY i`)
			require.NoError(t, err)
			var n int
			_, err = pgx.ForEachRow(rows, []any{&n}, func() error {
				tx.Queue(addEffect, n)
				return nil
			})
			require.NoError(t, err)
		},
		"arguments that change": func(_ *testing.T, tx *pgxstore.Tx) {
			n, list := 1, []int64{2}
			args := []any{&n}
			tx.Queue(addEffect, args...)
			tx.Queue(`INSERT INTO effects (n) SELECT unnest($1::bigint[])`, list)
			n, list[0] = 3, 0
			tx.Queue(addEffect, args...)
			n, args[0] = 0, 0
		},
		"named arguments": func(_ *testing.T, tx *pgxstore.Tx) {
			named := pgx.NamedArgs{}
			for n := 1; n <= 2; n++ {
				named["n"] = n
				tx.Queue(`INSERT INTO effects (n) VALUES (@n)`, named)
			}
			tx.Queue(`INSERT INTO effects (n, note) VALUES (@n, @note)`, pgx.StrictNamedArgs{"n": 3, "note": nil})
		},
		"savepoints": func(t *testing.T, tx *pgxstore.Tx) {
			tx.Queue(addEffect, 1)
			err := pgx.BeginFunc(t.Context(), tx, func(inner pgx.Tx) error {
				tx.Queue(addEffect, 7)
				_, err := inner.Exec(t.Context(), addEffect, -1)
				return err
			})
			require.ErrorContains(t, err, "23514")
			require.NoError(t, pgx.BeginFunc(t.Context(), tx, func(inner pgx.Tx) error {
				tx.Queue(addEffect, 2)
				require.Error(t, pgx.BeginFunc(t.Context(), inner, func(pgx.Tx) error {
					tx.Queue(addEffect, 8)
					return errors.New("undo")
				}))
				return nil
			}))
			tx.Queue(addEffect, 3)
		},
		"many different statements": func(_ *testing.T, tx *pgxstore.Tx) {
			for n := 1; n <= 3; n++ {
				for i := range 700 {
					tx.Queue(fmt.Sprintf(`SELECT %d, %d`, n, i))
				}
				tx.Queue(addEffect, n)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, viaQueue)
			require.NoError(t, f.inPgxTx(func(tx *pgxstore.Tx) { do(t, tx) }))
			require.Equal(t, []int64{1, 2, 3}, f.effects())
			require.Equal(t, eventstore.After(0), f.stored())
		})
	}
}

// The next call returns the error of a queued statement. Nothing is committed, even if the handler ignores it.
func TestAFailedQueuedStatementFailsTheTransaction(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(context.Context, *pgxstore.Tx) error{
		"Exec":      func(ctx context.Context, tx *pgxstore.Tx) error { return errorOf(tx.Exec(ctx, `SELECT 1`)) },
		"QueryRow":  func(ctx context.Context, tx *pgxstore.Tx) error { return tx.QueryRow(ctx, `SELECT 1`).Scan(new(int)) },
		"SendBatch": func(ctx context.Context, tx *pgxstore.Tx) error { return tx.SendBatch(ctx, new(pgx.Batch)).Close() },
		"Begin":     func(ctx context.Context, tx *pgxstore.Tx) error { return errorOf(tx.Begin(ctx)) },
		"Query": func(ctx context.Context, tx *pgxstore.Tx) error {
			rows, _ := tx.Query(ctx, `SELECT 1`) // pgx allows that, because the rows have the error too
			return errorOf(pgx.CollectRows(rows, pgx.RowTo[int]))
		},
		"CopyFrom": func(ctx context.Context, tx *pgxstore.Tx) error {
			return errorOf(tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"n"}, pgx.CopyFromRows(nil)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, viaQueue)
			err := f.inPgxTx(func(tx *pgxstore.Tx) {
				tx.Queue(addEffect, 1)
				tx.Queue(addEffect, -1)
				require.ErrorContains(t, call(t.Context(), tx), "23514")
				tx.Queue(addEffect, 2)
			})
			require.ErrorContains(t, err, "23514")
			require.Empty(t, f.effects())
			require.Zero(t, f.stored())
		})
	}
}

// The connection of a finished transaction may already belong to another one.
func TestAFinishedTransactionRefusesStatements(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	var kept *pgxstore.Tx
	require.NoError(t, f.inPgxTx(func(tx *pgxstore.Tx) { kept = tx }))
	kept.Queue(addEffect, 1)
	require.ErrorIs(t, errorOf(kept.Exec(t.Context(), addEffect, 2)), pgx.ErrTxClosed)
	require.ErrorIs(t, kept.QueryRow(t.Context(), addEffect, 3).Scan(), pgx.ErrTxClosed)
	require.Empty(t, f.effects())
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

// counter is an argument whose value no copy of the argument could keep.
type counter struct{ n *int64 }

func (c counter) Value() (driver.Value, error) { return *c.n, nil }

// The handler changes the arguments after each call, while the connection is busy. The first transaction does not know the
// types of the parameters, the second one does, and before the third a migration changes them.
func TestQueueStoresTheValuesOfItsCallWhileRowsAreOpen(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	f.exec(`ALTER TABLE effects ALTER n TYPE INT`)
	store := f.open("").plain().(*pgxstore.Store)
	var n int64
	var note []byte
	named := pgx.NamedArgs{}
	calls := 0
	handle := func(tx *pgxstore.Tx, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		calls++
		tx.Queue(`DELETE FROM effects`)
		rows, _ := tx.Query(t.Context(), `SELECT generate_series(1, 3)`)
		_, err := pgx.ForEachRow(rows, []any{&n}, func() error {
			note = fmt.Append(note[:0], n)
			tx.Queue(`INSERT INTO effects (n, note) VALUES ($1, $2)`, &n, note)
			named["n"] = counter{&n}
			tx.Queue(`INSERT INTO effects (n) VALUES (@n)`, named)
			return nil
		})
		return at, err
	}
	for _, step := range []struct {
		before string
		calls  int
	}{{`SELECT`, 2}, {`SELECT`, 1}, {`ALTER TABLE effects ALTER n TYPE BIGINT`, 3}} {
		f.exec(step.before)
		calls = 0
		require.NoError(t, store.InTx(t.Context(), checkpoint, handle))
		require.Equal(t, []int64{1, 1, 2, 2, 3, 3}, f.numbers(f.db, `SELECT n::bigint FROM effects ORDER BY seq`))
		require.Equal(t, []int64{1, 2, 3}, f.numbers(f.db, `SELECT note::int FROM effects WHERE note IS NOT NULL ORDER BY seq`))
		require.Equal(t, step.calls, calls)
	}
}

// A trace comment makes each statement new. Ordinary arguments need no repetition, so that does not matter.
func TestQueueCopiesOrdinaryArgumentsWhileRowsAreOpen(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	calls := 0
	require.NoError(t, f.inPgxTx(func(tx *pgxstore.Tx) {
		calls++
		var n int64
		var note []byte
		rows, _ := tx.Query(t.Context(), `SELECT generate_series(1, 3)`)
		_, err := pgx.ForEachRow(rows, []any{&n}, func() error {
			note = fmt.Append(note[:0], n)
			tx.Queue(`INSERT INTO effects (n, note) VALUES ($1, $2) -- `+rand.Text(), &n, note)
			return nil
		})
		require.NoError(t, err)
	}))
	require.Equal(t, 1, calls)
	require.Equal(t, []int64{1, 2, 3}, f.numbers(f.db, `SELECT n FROM effects WHERE n = note::int ORDER BY seq`))
}

func TestWrongStatementsFailWhileRowsAreOpen(t *testing.T) {
	t.Parallel()
	for says, queue := range map[string]func(*pgxstore.Tx){
		"syntax error":                  func(tx *pgxstore.Tx) { tx.Queue(`INSER $1`, counter{new(int64)}) },
		"failed to encode args":         func(tx *pgxstore.Tx) { tx.Queue(addEffect, map[int]int{}) },
		"too many different statements": func(tx *pgxstore.Tx) { tx.Queue(addEffect+" -- "+rand.Text(), counter{new(int64)}) },
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, viaQueue)
			err := f.inPgxTx(func(tx *pgxstore.Tx) {
				rows, _ := tx.Query(t.Context(), `SELECT 1`)
				defer rows.Close()
				queue(tx)
			})
			require.ErrorContains(t, err, says)
			require.Empty(t, f.effects())
			require.Zero(t, f.stored())
		})
	}
}

// When a read fails, pgx closes the connection in a goroutine that still uses it. The race detector notices if the store
// touches it afterwards.
func TestTheStoreLeavesAClosedConnectionAlone(t *testing.T) {
	t.Parallel()
	f := newFixture(t, viaQueue)
	store := f.open("").plain().(*pgxstore.Store)
	for range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		err := store.InTx(ctx, checkpoint, func(tx *pgxstore.Tx, _ eventstore.Checkpoint) (eventstore.Checkpoint, error) {
			tx.Queue(`SELECT pg_sleep(0.1)`)
			time.AfterFunc(20*time.Millisecond, cancel)
			tx.Queue(addEffect+` -- `+rand.Text(), 1) // waits for the types
			<-ctx.Done()
			time.Sleep(100 * time.Millisecond) // so that the goroutine comes first
			return eventstore.After(0), nil
		})
		require.ErrorIs(t, err, context.Canceled)
	}
	require.Empty(t, f.effects())
}
