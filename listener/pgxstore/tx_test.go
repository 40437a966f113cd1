package pgxstore_test

import (
	"io"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/listener/pgxstore"
)

func TestLargeObjectsBelongToTheTransaction(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	var id uint32
	open := func(tx *pgxstore.Tx) *pgx.LargeObject {
		objects := tx.LargeObjects()
		object, err := objects.Open(t.Context(), id, pgx.LargeObjectModeRead|pgx.LargeObjectModeWrite)
		require.NoError(t, err)
		return object
	}
	write := func(tx *pgxstore.Tx, text string) {
		_, err := io.WriteString(open(tx), text)
		require.NoError(t, err)
	}

	require.NoError(t, d.inTx(func(tx *pgxstore.Tx) {
		require.NoError(t, tx.QueryRow(t.Context(), `SELECT lo_create(0)`).Scan(&id))
		write(tx, "kept")
	}))
	require.ErrorContains(t, d.inTx(func(tx *pgxstore.Tx) {
		write(tx, "lost")
		tx.Queue(`SELECT 1 / 0`)
	}), "division by zero")
	require.NoError(t, d.inTx(func(tx *pgxstore.Tx) {
		tx.Queue(`SELECT lo_put($1, 4, ' and queued')`, id)
		text, err := io.ReadAll(open(tx))
		require.NoError(t, err)
		require.Equal(t, "kept and queued", string(text))
	}))
}
