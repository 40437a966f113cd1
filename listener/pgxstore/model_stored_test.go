package pgxstore_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

func TestAStoredBuildOpens(t *testing.T) {
	t.Parallel()
	const schema = "books_v1_qt4ehufi"
	dump, err := os.ReadFile("testdata/build.sql")
	require.NoError(t, err)

	l := newLibrary(t).with("options=-csearch_path=stored")
	l.exec(`DROP SCHEMA IF EXISTS stored, ` + schema + ` CASCADE;` + string(dump))
	model := books(1, booksDDL).On(countLoan[Borrowed])

	// The sample's event store is gone, so let the test's own one take its place, first only with its position.
	first, err := l.client.ReadPage(l.ctx, eventstore.AllStreams, eventstore.Start, 1)
	require.NoError(t, err)
	l.exec(`UPDATE read_models SET origin = replace(origin, '168 ', $1)`, fmt.Sprint(first.Events[0].Position.Commit, " "))
	require.ErrorContains(t, errorOf(model.Open(l.ctx, l.client, l.pool, listener.Config{})), "follows another event store")
	l.exec(`UPDATE read_models SET origin = replace(origin, '97f68205-2768-4d13-a67a-db127d1165ba', $1)`, first.Events[0].Event.ID.String())

	b := l.open(model, listener.Config{})
	require.Equal(t, schema, b.Listener.Name())
	require.ErrorContains(t, b.Listener.Run(l.ctx), "C:3265/P:3265", "its checkpoint is beyond the end of this log")
	require.Equal(t, []string{"Emma"}, l.texts(l.pool, `SELECT title FROM `+schema+`.books`))

	next := l.schemaOf(books(2, booksDDL))
	require.Equal(t, []string{schema}, l.texts(l.pool, `SELECT lineage FROM read_models WHERE schema = $1`, next))
}
