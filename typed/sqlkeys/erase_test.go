package sqlkeys

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/sqltx"
)

// guardedTable is a database in which DELETE deletes nothing, as under row-level security, and each query fails.
type guardedTable struct {
	driver.Conn
	query func() error
}

func (g guardedTable) Connect(context.Context) (driver.Conn, error) { return g, nil }

func (guardedTable) Driver() driver.Driver { return nil }

func (g guardedTable) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return g, nil }

func (guardedTable) Commit() error   { return nil }
func (guardedTable) Rollback() error { return nil }
func (guardedTable) Close() error    { return nil }

func (guardedTable) ExecContext(context.Context, string, []driver.NamedValue) (driver.Result, error) {
	return driver.RowsAffected(0), nil
}

func (g guardedTable) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return nil, g.query()
}

func TestAStoppedEraseDoesNotTakeTheKeyForGone(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	erase := func(query func() error) error {
		db := sql.OpenDB(guardedTable{query: query})
		defer func() { require.NoError(t, db.Close()) }()

		store := &keys{db: sqltx.DB{DB: db}}
		return store.Erase(ctx, "7")
	}

	timeout := errors.New("canceling statement due to statement timeout")
	require.ErrorIs(t, erase(func() error { return timeout }), timeout)

	err := erase(func() error {
		cancel()
		return ctx.Err()
	})
	require.ErrorIs(t, err, context.Canceled)
}
