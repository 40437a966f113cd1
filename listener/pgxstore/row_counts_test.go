package pgxstore_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// Each case calls one among statements with other counts, whose results must not be taken for its own.
func TestQueueOneNeedsExactlyOneRow(t *testing.T) {
	t.Parallel()
	const noRow = `DELETE FROM effects WHERE n = $1`
	for name, do := range map[string]func(t *testing.T, tx *pgxstore.Tx, one func()){
		"alone": func(_ *testing.T, _ *pgxstore.Tx, one func()) { one() },
		"after odd statements": func(_ *testing.T, tx *pgxstore.Tx, one func()) {
			tx.Queue(``)
			tx.Queue(`-- nothing`)
			tx.Queue(`SELECT generate_series(1, 3)`)
			one()
		},
		"among many chunks": func(_ *testing.T, tx *pgxstore.Tx, one func()) {
			for i := range 1500 {
				tx.Queue(noRow, -1)
				tx.QueueOne(`SELECT 1`)
				if i == 300 {
					one()
				}
			}
		},
		"while rows are open": func(t *testing.T, tx *pgxstore.Tx, one func()) {
			rows, err := tx.Query(t.Context(), `SELECT 1`)
			require.NoError(t, err)
			defer rows.Close()
			tx.Queue(noRow, -1)
			one()
			tx.Queue(noRow, -1)
		},
		"before a query whose error is ignored": func(t *testing.T, tx *pgxstore.Tx, one func()) {
			one()
			require.NotErrorIs(t, tx.QueryRow(t.Context(), `SELECT 1`).Scan(new(int)), pgx.ErrNoRows)
		},
		"in a savepoint": func(t *testing.T, tx *pgxstore.Tx, one func()) {
			_ = pgx.BeginFunc(t.Context(), tx, func(pgx.Tx) error {
				one()
				return nil
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDatabase(t)
			insert := func(rows int) error {
				return d.inTx(func(tx *pgxstore.Tx) {
					do(t, tx, func() { tx.QueueOne(`INSERT INTO effects (n) SELECT generate_series(1, $1)`, rows) })
				})
			}
			for _, rows := range []int{0, 2} {
				err := insert(rows)
				require.ErrorIs(t, err, pgxstore.ErrRowCount)
				require.ErrorContains(t, err, fmt.Sprintf(`got %d in the queued statement "INSERT`, rows))
				require.Equal(t, eventstore.Start, d.stored())
			}
			require.NoError(t, insert(1))
			require.Equal(t, []int64{1}, d.effects())
		})
	}
}

func TestAMissingRowFailsTheEventThatHasQueuedItsUpdate(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`INSERT INTO effects (n, note) VALUES (0, 'ann')`)
	client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
	for _, name := range []string{"ann", "ann", "bob", "ann"} {
		_, err := client.AppendOne(t.Context(), "payments", eventstore.Any, eventstore.JSONEvent(name, nil))
		require.NoError(t, err)
	}
	cfg := listener.Config{Name: checkpoint, Stream: "payments", OnFailure: listener.RetryThenStop(1)}
	l, err := listener.NewTx(client, cfg, d.store, func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
		tx.QueueOne(`UPDATE effects SET n = n + 1 WHERE note = $1`, e.Event.Type)
		return nil
	})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var failure *listener.HandlerError
	require.ErrorAs(t, l.Run(ctx), &failure)
	require.ErrorIs(t, failure, pgxstore.ErrRowCount)
	require.EqualValues(t, 2, failure.Number)
	require.Equal(t, []int64{2}, d.effects())
}

func TestARefusedValueNamesItsStatement(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.exec(`CREATE TABLE cities (name varchar(5), size int)`)
	for statement, args := range map[string][]any{
		`INSERT INTO cities VALUES ($1)`:           {"Copenhagen"},
		`INSERT INTO cities VALUES ('Copenhagen')`: nil,
		`INSERT INTO cities VALUES ($1, 'large')`:  {"Rome"},
		`INSERT INTO cities VALUES ('Rome', 'x')`:  nil,
	} {
		for _, before := range []int{0, 1500} { // the second transaction knows the types, and has several chunks
			err := d.inTx(func(tx *pgxstore.Tx) {
				for n := range before {
					tx.Queue(`INSERT INTO effects (n) VALUES ($1)`, n)
				}
				tx.Queue(statement, args...)
				tx.Queue(`DELETE FROM effects WHERE n = $1`, 1)
			})
			require.ErrorContains(t, err, fmt.Sprintf("in the queued statement %q", statement))
			require.NotContains(t, err.Error(), "effects")
		}
	}

	d.exec(`ALTER TABLE checkpoints ALTER checkpoint TYPE varchar(1)`)
	err := d.inTx(func(tx *pgxstore.Tx) { tx.Queue(`DELETE FROM effects`) })
	require.ErrorContains(t, err, "value too long")
	require.NotContains(t, err.Error(), "queued statement", "the statement is the store's own")
}
