package pgxstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestAnEditGetsANewBuildOnlyIfItCanChangeTheRows(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	later := pgxstore.NewModel("books", 1, booksDDL).From(laterEvents, "book").On(shelve)

	for i, edit := range []struct {
		name     string
		model    *pgxstore.Model
		cfg      listener.Config
		rebuilds bool
	}{
		{name: "the version", model: books(2, booksDDL), rebuilds: true},
		{name: "an index", model: books(1, booksDDL+`CREATE INDEX ON books (title)`), rebuilds: true},
		{name: "a category", model: books(1, booksDDL).From(bookEvents, "magazine"), rebuilds: true},
		{name: "a handler of a known type", model: books(1, booksDDL).On(countLoan[Borrowed]), rebuilds: true},
		{name: "a second handler", model: books(1, booksDDL).On(countLoan[Shelved]), rebuilds: true},
		{name: "a handler of all types", model: books(1, booksDDL).On(countLoan[any]), rebuilds: true},
		{name: "partitions", model: books(1, booksDDL), cfg: listener.Config{Partitions: 2}, rebuilds: true},
		{name: "the layout", model: books(1, "-- Books\r\n"+strings.ToLower(booksDDL))},
		{name: "a new type", model: later},
		{name: "a new type with a handler", model: later.On(countLoan[Renewed])},
		{name: "a policy", model: books(1, booksDDL), cfg: listener.Config{OnFailure: listener.RetryThenHold(1)}},
	} {
		edit.cfg.Name = fmt.Sprint("books", i)
		rollback := func() string { return l.open(books(1, booksDDL), listener.Config{Name: edit.cfg.Name}).Listener.Name() }

		before := rollback()
		after := l.open(edit.model, edit.cfg).Listener.Name()
		require.Equal(t, edit.rebuilds, after != before, edit.name)
		require.Equal(t, before, rollback(), edit.name)
		require.Equal(t, after, l.open(edit.model, edit.cfg).Listener.Name(), edit.name)
	}
}

func TestABuildRemembersATypeThatAReleaseHasIgnored(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	ignoring := pgxstore.NewModel("books", 1, booksDDL).From(laterEvents, "book").On(shelve)

	first := l.schemaOf(books(1, booksDDL))
	require.Equal(t, first, l.schemaOf(ignoring))
	require.Equal(t, first, l.schemaOf(books(1, booksDDL)))
	require.NotEqual(t, first, l.schemaOf(ignoring.On(countLoan[Renewed])))
	require.Equal(t, first, l.schemaOf(books(1, booksDDL)), "the oldest of two builds that fit")
}

func TestEachReleaseServesItsOwnRows(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	old, stopOld := l.run(books(1, booksDDL))
	token := l.write("book-1", Shelved{"Emma"}, Borrowed{})
	require.Equal(t, []string{"Emma 0"}, l.texts(old.After(token), allBooks))

	next := l.open(books(1, booksDDL).On(countLoan[Borrowed]), listener.Config{})
	l.requireWaits(next)
	l.start(next)
	require.Equal(t, []string{"Emma 1"}, l.texts(next, allBooks))
	require.Equal(t, []string{"Emma 0"}, l.texts(old, allBooks))

	stopOld()
	l.write("book-2", Shelved{"Ulysses"})
	back := l.open(books(1, booksDDL), listener.Config{})
	l.requireWaits(back)
	l.start(back)
	require.Equal(t, []string{"Emma 0", "Ulysses 0"}, l.texts(back, allBooks))
}

func TestAModelPassesOnlyEventsThatItIsKnownToIgnore(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	broken := func(name string) {
		_, err := l.client.AppendOne(l.ctx, "book-1", eventstore.Any, eventstore.EventData{Type: name, JSON: true, Data: []byte(`[]`)})
		require.NoError(t, err)
	}
	stuckAt := func(b *pgxstore.Build) (err *typed.DecodeError) {
		l.eventually(func() bool { return errors.As(b.Listener.Status().LastError, &err) })
		return err
	}

	broken("lost")
	old, stopOld := l.run(pgxstore.NewModel("books", 1, booksDDL).From(bookEvents.Skip(nil), "book").On(shelve))
	require.Equal(t, []string{"Emma 0"}, l.texts(old.After(l.write("book-1", Shelved{"Emma"})), allBooks))

	token := l.write("book-1", Renewed{})
	require.ErrorIs(t, stuckAt(old), typed.ErrUnknownType)
	stopOld()

	next, _ := l.run(pgxstore.NewModel("books", 1, booksDDL).From(laterEvents, "book").On(shelve).On(countLoan[Renewed]))
	require.Equal(t, old.Listener.Name(), next.Listener.Name())
	require.Equal(t, []string{"Emma 1"}, l.texts(next.After(token), allBooks))

	broken("shelved")
	require.Equal(t, "shelved", stuckAt(next).Event.Type)
}

func TestOpenRefusesAMistakeBeforeItCreatesAnything(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	named := func(name string) *pgxstore.Model {
		return pgxstore.NewModel(name, 1, booksDDL).From(bookEvents, "book").On(shelve)
	}
	good := books(1, booksDDL)

	for _, c := range []struct {
		model *pgxstore.Model
		cfg   listener.Config
		want  string
	}{
		{model: new(pgxstore.Model), want: "the name must"},
		{model: named("Books"), want: "the name must"},
		{model: named(strings.Repeat("b", 41)), want: "up to 40"},
		{model: named("pg"), want: "reserves"},
		{model: good, cfg: listener.Config{Name: "a; DROP"}, want: "the name must"},
		{model: books(0, booksDDL), want: "the version must"},
		{model: books(1, "-- nothing"), want: "creates no table"},
		{model: pgxstore.NewModel("books", 1, booksDDL).On(shelve), want: "From must name"},
		{model: good.From(bookEvents, make([]string, 1000)...), want: "got 1001"},
		{model: good.From(laterEvents, "book"), want: "twice"},
		{model: good.From[any](nil, "magazine"), want: "is nil"},
		{model: good.From(bookEvents, "a-b"), want: "a-b"},
		{model: pgxstore.NewModel("books", 1, booksDDL).From(bookEvents, "book"), want: "no handler"},
		{model: good.On[Lost](nil), want: "is nil"},
		{model: good.On(countLoan[Renewed]), want: "never be called"},
		{model: good.On(countLoan[*Lost]), want: "never be called"},
		{model: good, cfg: listener.Config{Stream: "$ce-book"}, want: "must not have"},
		{model: good, cfg: listener.Config{From: eventstore.End}, want: "must not have"},
		{model: good, cfg: listener.Config{Where: eventstore.Category("book")}, want: "must not have"},
		{model: good, cfg: listener.Config{Pick: func(eventstore.ResolvedEvent) bool { return true }}, want: "must not have"},
		{model: good, cfg: listener.Config{Parallel: 2}, want: "Parallel"},
	} {
		_, err := c.model.Open(l.ctx, l.client, l.pool, c.cfg)
		require.ErrorIs(t, err, eventstore.ErrArgument, c.want)
		require.ErrorContains(t, err, c.want)
	}

	require.ErrorIs(t, errorOf(good.Open(l.ctx, nil, l.pool, listener.Config{})), eventstore.ErrArgument)
	require.ErrorIs(t, errorOf(good.Open(l.ctx, l.client, nil, listener.Config{})), eventstore.ErrArgument)
	require.ErrorIs(t, errorOf(good.Open(l.ctx, l.client, l.with("options=-csearch_path=none").pool, listener.Config{})), eventstore.ErrArgument)
	require.Empty(t, l.texts(l.pool, `SELECT tablename::text FROM pg_tables WHERE schemaname = $1`, l.schema))
}

func TestAModelWorksAtItsLimits(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	categories := make([]string, 1000)
	for i := range categories {
		categories[i] = fmt.Sprint("book", i)
	}
	model := pgxstore.NewModel(strings.Repeat("b", 40), 1_000_000_000, booksDDL).From(bookEvents, categories...).On(shelve)

	for i := range 2 {
		b, stop := l.run(model)
		require.Len(t, l.texts(b.After(l.write(fmt.Sprint("book999-", i), Shelved{"Emma"})), allBooks), i+1)
		stop()
	}
}

func TestReplicasThatStartTogetherGetOneBuild(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	rivals := l.with("pool_max_conns=20")

	names := make([]string, testenv.ByLane(20, 100))
	var replicas sync.WaitGroup
	for i := range names {
		replicas.Go(func() {
			if b, err := books(1, booksDDL).Open(l.ctx, l.client, rivals.pool, listener.Config{}); assert.NoError(t, err) {
				names[i] = b.Listener.Name()
			}
		})
	}
	replicas.Wait()

	for _, name := range names {
		require.Equal(t, []string{name}, l.texts(l.pool, `SELECT schema FROM read_models`))
	}
}

func TestRolesWithFewRights(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	model := books(1, booksDDL)
	l.exec(strings.ReplaceAll(`CREATE ROLE @_job LOGIN; CREATE ROLE @_service LOGIN; CREATE ROLE @_reader LOGIN;
		GRANT CREATE ON DATABASE postgres TO @_job;
		GRANT CREATE ON SCHEMA @ TO @_job;
		GRANT USAGE ON SCHEMA @ TO @_job, @_service, @_reader;
		ALTER DEFAULT PRIVILEGES FOR ROLE @_job GRANT USAGE ON SCHEMAS TO @_service, @_reader;
		ALTER DEFAULT PRIVILEGES FOR ROLE @_job GRANT SELECT ON TABLES TO @_service, @_reader;
		ALTER DEFAULT PRIVILEGES FOR ROLE @_job GRANT INSERT, UPDATE, DELETE ON TABLES TO @_service`, "@", l.schema))
	job, service, reader := l.with("user="+l.schema+"_job"), l.with("user="+l.schema+"_service"), l.with("user="+l.schema+"_reader")

	for _, m := range []*pgxstore.Model{books(2, booksDDL), model} { // without a catalog, and without the build
		for _, limited := range []*library{service, reader} {
			require.ErrorContains(t, errorOf(m.Open(l.ctx, l.client, limited.pool, listener.Config{})), "open the model first with one that may")
		}
		job.open(m, listener.Config{})
	}

	queries := reader.open(model, listener.Config{})
	service.run(model)
	require.Equal(t, []string{"Emma 0"}, l.texts(queries.After(l.write("book-1", Shelved{"Emma"})), allBooks))
}

func TestABuildServesOnlyItsOwnEventStore(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	other := l.with("")
	other.server = eventstoretest.Run(t, eventstoretest.Dev())
	other.client = other.server.Client(t)
	l.write("reader-1", Lost{})
	other.write("reader-1", Lost{})

	model := books(1, booksDDL)
	l.open(model, listener.Config{})
	require.ErrorContains(t, errorOf(model.Open(l.ctx, other.client, l.pool, listener.Config{})), "follows another event store")
	other.open(model, listener.Config{Name: "other_books"})

	// During an outage Open cannot tell, so the listener and the queries must.
	other.server.Refuse()
	other.server.Cut()
	queried, started := other.open(model, listener.Config{}), other.open(model, listener.Config{})
	other.server.Accept()
	require.ErrorContains(t, errorOf(queried.Exec(l.ctx, allBooks)), "follows another event store")
	require.ErrorContains(t, started.Listener.Run(l.ctx), "follows another event store")
}

func TestTheProgramsOnInitStillRuns(t *testing.T) {
	t.Parallel()
	l := newLibrary(t)
	errInit := errors.New("no configuration")
	b := l.open(books(1, booksDDL), listener.Config{OnInit: func(context.Context) error { return errInit }})
	require.ErrorIs(t, b.Listener.Run(l.ctx), errInit)
}
