package pgxstoretest_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/listener/pgxstore/pgxstoretest"
	"github.com/goeventstore/eventstore/typed"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	code := m.Run()
	if shared != nil {
		if err := shared.Stop(); err != nil {
			fmt.Fprintln(os.Stderr, "stop PostgreSQL:", err)
			code = 1
		}
	}
	os.Exit(code)
}

// shared is the PostgreSQL of all tests. The first test that needs it calls startShared.
var (
	shared      *postgres.Server
	startShared = sync.OnceValue(func() (err error) {
		shared, err = postgres.Start()
		return err
	})
	names atomic.Int32 // counts the schemas and the models
)

// project is a user's project, with a file for CheckVersion and a schema of its own at the start of its search path.
type project struct {
	t      *testing.T
	source string
	pool   *pgxpool.Pool
	file   string
	config listener.Config
	// write writes the sample to a new event store.
	write func(*eventstore.Client)
}

func newProject(t *testing.T) *project {
	t.Helper()
	postgres.Need(t)
	require.NoError(t, startShared())

	schema := fmt.Sprint("project", names.Add(1))
	p := &project{
		t:      t,
		source: shared.Source("postgres") + " search_path=" + schema + ",public",
		file:   filepath.Join(t.TempDir(), "testdata", "lots.txt"),
	}
	p.connect("")
	p.exec("CREATE SCHEMA " + schema)
	p.setSample(Listed{"vase"})
	return p
}

func (p *project) connect(options string) {
	pool, err := pgxpool.New(p.t.Context(), p.source+" "+options)
	require.NoError(p.t, err)
	p.t.Cleanup(pool.Close)
	p.pool = pool
}

func (p *project) exec(sql string) {
	_, err := p.pool.Exec(p.t.Context(), sql)
	require.NoError(p.t, err)
}

func (p *project) setSample(events ...any) {
	p.write = func(client *eventstore.Client) { p.append(client, "lot-1", lotEvents.Encode(events...)) }
}

func (p *project) append(client *eventstore.Client, stream string, events []eventstore.EventData) {
	_, err := client.Append(p.t.Context(), stream, eventstore.Any, events)
	require.NoError(p.t, err)
}

// open writes the sample to a new event store, at other positions than before, and opens a new build.
func (p *project) open(model *pgxstore.Model) *pgxstore.Build {
	client := eventstoretest.Run(p.t, eventstoretest.Dev()).Client(p.t)
	cfg := p.config
	cfg.Name = fmt.Sprint("lots", names.Add(1))
	p.append(client, "other-1", lotEvents.Encode(Listed{fmt.Sprintf("%*s", int(names.Load()), "")}))
	p.write(client)

	build, err := model.Open(p.t.Context(), client, p.pool, cfg)
	require.NoError(p.t, err)
	return build
}

// check is one run of the user's test. It returns the message of its failure, or "".
func (p *project) check(model *pgxstore.Model) string { return p.checkBuild(p.open(model)) }

func (p *project) checkBuild(build *pgxstore.Build) string {
	r := &recorder{TB: p.t}
	pgxstoretest.CheckVersion(r, build, p.file)
	return r.text
}

func (p *project) read() string {
	data, err := os.ReadFile(p.file)
	require.NoError(p.t, err)
	return string(data)
}

func (p *project) save(content string) {
	require.NoError(p.t, os.MkdirAll(filepath.Dir(p.file), 0o700))
	require.NoError(p.t, os.WriteFile(p.file, []byte(content), 0o600))
}

// recorder keeps the failures of a test to itself.
type recorder struct {
	testing.TB
	text string
}

func (r *recorder) Errorf(format string, args ...any) { r.text += fmt.Sprintf(format, args...) }

// lots returns a model with that table, whose handler of Listed executes sql with the arguments @title and @created.
func lots(version int, columns, sql string) *pgxstore.Model {
	return pgxstore.NewModel("lots", version, "CREATE TABLE lots ("+columns+")").From(lotEvents, "lot").
		On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Listed]) error {
			tx.Queue(sql, pgx.NamedArgs{"title": e.Value.Title, "created": e.Event.Created})
			return nil
		})
}

func onClosed(sql string) func(context.Context, *pgxstore.Tx, typed.Event[Closed]) error {
	return func(_ context.Context, tx *pgxstore.Tx, _ typed.Event[Closed]) error {
		tx.Queue(sql)
		return nil
	}
}
