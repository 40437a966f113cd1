package pgxstore_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/messages"
)

func (l *library) setUnused(schema, interval string) string {
	l.Helper()
	l.exec(`UPDATE read_models SET used = now() - $2::text::interval WHERE schema = $1`, schema, interval)
	return schema
}

func (l *library) hasSchema(schema string) bool {
	l.Helper()
	return len(l.texts(l.pool, `SELECT nspname::text FROM pg_namespace WHERE nspname = $1`, schema)) > 0
}

func (l *library) hasStream(stream string) bool {
	l.Helper()
	exists, err := l.client.StreamExists(l.ctx, stream)
	require.NoError(l, err)
	return exists
}

func TestAListenerDropsTheBuildsThatWereNotUsedForAWeek(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	unused := func(m *pgxstore.Model, interval string) string { return l.setUnused(l.schemaOf(m), interval) }

	recent := unused(books(1, booksDDL), "6 days")
	wider := unused(books(2, booksDDL).From(bookEvents, "magazine"), "8 days")
	viewed := unused(books(3, booksDDL), "8 days")
	l.exec(`CREATE VIEW report AS TABLE ` + viewed + `.books`)
	otherModel := unused(pgxstore.NewModel("loans", 1, booksDDL).From(bookEvents, "book").On(shelve), "8 days")
	old := unused(books(4, booksDDL+`CREATE VIEW own AS TABLE books`), "8 days")

	present, _ := l.run(books(5, booksDDL))
	l.eventually(func() bool { return len(l.texts(l.pool, `SELECT schema FROM read_models WHERE schema = $1`, old)) == 0 })
	require.False(t, l.hasSchema(old))
	for _, kept := range []string{recent, wider, viewed, otherModel} {
		require.True(t, l.hasSchema(kept), kept)
	}

	require.ErrorIs(t, errorOf(present.DropUnused(l.ctx, time.Second)), eventstore.ErrArgument)
	dropped, err := present.DropUnused(l.ctx, time.Hour)
	require.NoError(t, err)
	require.Equal(t, []string{recent, wider}, dropped)
}

func TestARunningListenerMarksItsBuildAsUsed(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	b := l.open(books(1, booksDDL), listener.Config{})
	l.setUnused(b.Listener.Name(), "8 days")

	l.start(b)
	l.eventually(func() bool {
		return len(l.texts(l.pool, `SELECT schema FROM read_models WHERE used > now() - interval '1 day'`)) == 1
	})
}

func TestAnInterruptedDropIsFinished(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	l.write("book-1", Borrowed{}) // the book has no row, so its event is held

	old := l.open(books(1, booksDDL).On(countLoan[Borrowed]), listener.Config{Report: true, OnFailure: listener.RetryThenHold(1)})
	stop := l.start(old)
	require.Empty(t, l.texts(old, allBooks))
	stop()
	schema := l.setUnused(old.Listener.Name(), "2 hours")
	streams := []string{"listener_report-" + schema, listener.SkippedStream(schema) + "/held"}
	for _, stream := range streams {
		require.True(t, l.hasStream(stream), stream)
	}

	l.client = l.server.Client(t, eventstore.WithMaxAttempts(1))
	present, _ := l.run(books(2, booksDDL))
	stopFailing := l.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		if f.Command == messages.DeleteStream {
			return eventstoretest.TooBusy()
		}
		return eventstoretest.Pass
	})
	dropped, err := present.DropUnused(l.ctx, time.Hour)
	require.ErrorContains(t, err, "delete the streams")
	require.Equal(t, []string{schema}, dropped)
	require.ErrorContains(t, errorOf(old.Exec(l.ctx, `SELECT 1`)), "does not exist")

	stopFailing()
	require.NoError(t, errorOf(present.DropUnused(l.ctx, time.Hour)))
	require.Equal(t, []string{present.Listener.Name()}, l.texts(l.pool, `SELECT schema FROM read_models`))
	for _, stream := range streams {
		require.False(t, l.hasStream(stream), stream)
	}
	require.NotEqual(t, schema, l.schemaOf(books(1, booksDDL).On(countLoan[Borrowed])), "a rollback rebuilds")
}
