package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
)

// hookedDriver opens connections that call a function before they read events.
type hookedDriver struct {
	inner      driver.Driver
	source     string
	beforeRead func()
}

func (d hookedDriver) Driver() driver.Driver { return d.inner }

func (d hookedDriver) Connect(context.Context) (driver.Conn, error) {
	c, err := d.inner.Open(d.source)
	return hookedConn{c, d.beforeRead}, err
}

type hookedConn struct {
	driver.Conn
	beforeRead func()
}

func (c hookedConn) Prepare(query string) (driver.Stmt, error) {
	if strings.HasPrefix(query, "SELECT") && strings.Contains(query, "bank_events") {
		c.beforeRead()
	}
	return c.Conn.Prepare(query)
}

func TestAStreamIsNotEmptyWhileItsEventsAreReplaced(t *testing.T) {
	t.Parallel()
	ctx, d := t.Context(), sqlite(t, usual...)
	writer, replacements := d.events(t), 0
	replace := func() {
		if replacements == 0 {
			return
		}
		replacements--
		change, err := eventsrc.NewValues[int](writer, "price").Save(ctx, "7", eventsrc.Put(42))
		require.NoError(t, err)
		require.NoError(t, writer.TruncateBefore(ctx, "price-7", change.New.Sequence))
	}
	db := sql.OpenDB(hookedDriver{inner: d.open(t).Driver(), source: d.source, beforeRead: replace})
	defer func() { require.NoError(t, db.Close()) }()
	reader, err := sqlstorage.New(ctx, db, d.dialect, "bank")
	require.NoError(t, err)

	replacements = 4
	replace()
	page, err := reader.ReadPage(ctx, "price-7", 0, 10)
	require.NoError(t, err)
	require.Len(t, page.Events, 1)
	require.EqualValues(t, 3, page.Last)
}
