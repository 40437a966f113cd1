package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// importCommand is the command import.
type importCommand struct {
	Connect string   `env:"CHIEF_CONNECT" placeholder:"TARGET" help:"EventStore server or cluster that gets the events."`
	DB      string   `name:"db" placeholder:"DIR" help:"Folder that gets the events, for chief serve --db. No other process may use it now."`
	Journal string   `placeholder:"URL" help:"PostgreSQL database of Chief of State, such as postgres://user@host/database?search_path=schema. Without it, the variables COS_DB_HOST, COS_DB_PORT, COS_DB_USER, COS_DB_PASSWORD, COS_DB_NAME and COS_DB_SCHEMA say where it is."`
	DryRun  bool     `help:"Check all events, and store nothing."`
	Skip    []string `sep:"none" placeholder:"ENTITY" help:"Leave out the entity with this id. Can be repeated."`
}

// Help is called by kong. It is the text below the summary.
func (*importCommand) Help() string {
	return "The entities then have the same states and revisions in the streams of COS_SERVICE_NAME. The old database is only read. " +
		"If the command is interrupted, run it again: it continues. Do not start chief serve before it has ended without an error. " +
		"The page docs/chief/migration.md explains the steps."
}

// Validate is called by kong. An error says that the command line is wrong.
func (c *importCommand) Validate() error {
	if c.Connect == "" && c.DB == "" && !c.DryRun {
		return errors.New("say where to store the events, with --connect or --db, or use --dry-run")
	}
	return (&serve{Connect: c.Connect, DB: c.DB}).Validate()
}

// database returns how to connect to the database of Chief of State.
func (c *importCommand) database(e *environment) (*pgx.ConnConfig, error) {
	if c.Journal != "" {
		return pgx.ParseConfig(c.Journal)
	}
	// The defaults are those of Chief of State.
	source := url.URL{
		Scheme:   "postgres",
		Host:     net.JoinHostPort(e.host("COS_DB_HOST", "localhost"), strconv.Itoa(e.number("COS_DB_PORT", 5432, 1, 65535))),
		User:     url.UserPassword(e.get("COS_DB_USER", "postgres"), e.get("COS_DB_PASSWORD", "changeme")),
		Path:     "/" + e.get("COS_DB_NAME", "postgres"),
		RawQuery: url.Values{"search_path": {e.get("COS_DB_SCHEMA", "public")}}.Encode(),
	}
	return pgx.ParseConfig(source.String())
}

// Run imports the journal.
func (c *importCommand) Run(ctx context.Context, p process) (err error) {
	env := newEnvironment(p.environ)
	service := env.category("COS_SERVICE_NAME", "chiefofstate")
	s := settings{
		logLevel: env.choice("LOG_LEVEL", "info", "trace", "debug", "info", "warn", "warning", "error", "off"),
		logStyle: env.choice("LOG_STYLE", "simple", "json", "standard", "simple"),
	}
	source, err := c.database(env)
	if env.err() != nil {
		return env.err() // database has used a value that is not valid
	}
	if err != nil {
		return err
	}
	log := s.logger(p.err)
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = errors.New("the import was interrupted: run the same command again, it continues")
		}
	}()
	old, err := openJournal(ctx, source, c.Skip)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.close(ctx)) }()
	var i *importer
	var start int64
	if !c.DryRun {
		client, _, closeStore, err := (&serve{Connect: c.Connect, DB: c.DB}).open(ctx, log, nil)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, closeStore()) }()
		i = newImporter(old, client, service)
		if start, err = old.lastImported(ctx, i.has); err != nil {
			return err
		}
	}
	// Nothing is stored before all events are checked. Otherwise chief could continue with an old state of an entity,
	// because its last event cannot be read.
	total, err := check(ctx, log, old, start)
	if err != nil {
		return err
	}
	if i != nil {
		if err := i.store(ctx, log, start, total); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(p.out, "entities: %d\nevents: %d\ndeleted events: %d\n", total.entities, total.events, total.revisions-total.events)
	return err
}

// totals are the numbers of a journal.
type totals struct {
	entities, events int64
	revisions        int64 // of all entities together
	left             int64 // events after the last one that was imported before
}

// maxProblems is how many problems are reported at most.
const maxProblems = 100

// check returns an error for each event after start that cannot be imported.
func check(ctx context.Context, log *slog.Logger, old *journal, start int64) (t totals, err error) {
	if t.events, err = old.count(ctx, 0); err != nil {
		return t, err
	}
	if t.left, err = old.count(ctx, start); err != nil {
		return t, err
	}
	var problems []error
	decode := func(r row) {
		// The last event of an entity is decoded twice.
		if _, err := r.decode(); err != nil && !slices.ContainsFunc(problems, func(p error) bool { return p.Error() == err.Error() }) {
			problems = append(problems, err)
		}
	}
	for r, err := range progress(ctx, log, "check events", t.left, old.events(ctx, start)) {
		if err != nil {
			return t, err
		}
		if decode(r); len(problems) == maxProblems {
			break
		}
	}
	for r, err := range old.entities(ctx) {
		if err != nil {
			return t, err
		}
		if len(problems) == maxProblems {
			break
		}
		if r.revision > 0 {
			decode(r)
			t.entities++
			t.revisions += r.revision
		}
	}
	if len(problems) > 0 {
		return t, errors.Join(append(problems, errors.New("nothing was stored: repair these events, or leave their entities out with --skip ID"))...)
	}
	return t, nil
}

// progress logs how many of the rows the caller has done, at the beginning and every few seconds.
func progress(ctx context.Context, log *slog.Logger, step string, total int64, rows iter.Seq2[row, error]) iter.Seq2[row, error] {
	return func(yield func(row, error) bool) {
		done, next := 0, time.Now()
		report := func() {
			if !time.Now().Before(next) {
				log.LogAttrs(ctx, slog.LevelInfo, "import", slog.String("step", step), slog.Int("done", done), slog.Int64("total", total))
				next = time.Now().Add(5 * time.Second)
			}
		}
		report()
		for r, err := range rows {
			if !yield(r, err) {
				return
			}
			done++
			report()
		}
	}
}
