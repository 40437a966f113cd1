package pgxstore_test

import (
	"context"
	"crypto/rand"
	"database/sql/driver"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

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
			d := newDatabase(t)
			require.NoError(t, d.inTx(func(tx *pgxstore.Tx) { do(t, tx) }))
			require.Equal(t, []int64{1, 2, 3}, d.effects())
			require.Equal(t, eventstore.After(0), d.stored())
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
			d := newDatabase(t)
			err := d.inTx(func(tx *pgxstore.Tx) {
				tx.Queue(addEffect, 1)
				tx.Queue(addEffect, -1)
				require.ErrorContains(t, call(t.Context(), tx), "23514")
				tx.Queue(addEffect, 2)
			})
			require.ErrorContains(t, err, "23514")
			require.Empty(t, d.effects())
			require.Zero(t, d.stored())
		})
	}
}

// counter is an argument whose value no copy of the argument could keep.
type counter struct{ n *int64 }

func (c counter) Value() (driver.Value, error) { return *c.n, nil }

// The handler changes the arguments after each call, while the connection is busy. The first transaction does not know the
// types of the parameters, the second one does, and before the third a migration changes them.
func TestQueueStoresTheValuesOfItsCallWhileRowsAreOpen(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`ALTER TABLE effects ALTER n TYPE INT`)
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
		d.exec(step.before)
		calls = 0
		require.NoError(t, d.store.InTx(t.Context(), checkpoint, handle))
		require.Equal(t, []int64{1, 1, 2, 2, 3, 3}, d.numbers(`SELECT n::bigint FROM effects ORDER BY seq`))
		require.Equal(t, []int64{1, 2, 3}, d.numbers(`SELECT note::int FROM effects WHERE note IS NOT NULL ORDER BY seq`))
		require.Equal(t, step.calls, calls)
	}
}

// A trace comment makes each statement new. Ordinary arguments need no repetition, so that does not matter.
func TestQueueCopiesOrdinaryArgumentsWhileRowsAreOpen(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	calls := 0
	require.NoError(t, d.inTx(func(tx *pgxstore.Tx) {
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
	require.Equal(t, []int64{1, 2, 3}, d.numbers(`SELECT n FROM effects WHERE n = note::int ORDER BY seq`))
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
			d := newDatabase(t)
			err := d.inTx(func(tx *pgxstore.Tx) {
				rows, _ := tx.Query(t.Context(), `SELECT 1`)
				defer rows.Close()
				queue(tx)
			})
			require.ErrorContains(t, err, says)
			require.Empty(t, d.effects())
			require.Zero(t, d.stored())
		})
	}
}

func TestASavepointThatIsRolledBackKeepsNoLock(t *testing.T) {
	t.Parallel()
	var locks int
	require.NoError(t, newDatabase(t).inTx(func(tx *pgxstore.Tx) {
		for range 100 {
			inner, err := tx.Begin(t.Context())
			require.NoError(t, err)
			_, err = inner.Exec(t.Context(), `INSERT INTO effects (n) VALUES (1), (-1)`)
			require.Error(t, err)
			require.NoError(t, inner.Rollback(t.Context()))
		}
		tx.Queue(`INSERT INTO effects (n) VALUES (1)`)
		require.NoError(t, tx.QueryRow(t.Context(), `SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()`).Scan(&locks))
	}))
	require.Less(t, locks, 20)
}
