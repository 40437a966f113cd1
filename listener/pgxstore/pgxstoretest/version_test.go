package pgxstoretest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

const (
	insert      = "INSERT INTO lots (title) VALUES (@title)"
	insertUpper = "INSERT INTO lots (title) VALUES (upper(@title))"
	raise       = "Raise the version"
)

func TestTheExamplePasses(t *testing.T) {
	t.Parallel()
	checkLotPage(t, newProject(t).source)
}

func TestOtherRowsNeedAnotherVersion(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.setSample(Listed{"vase"}, Closed{})
	model := func(version int, sql string) *pgxstore.Model {
		return lots(version, "title text", sql).On(onClosed("DELETE FROM lots"))
	}

	require.Contains(t, p.check(model(1, insert)), `added 2 lines, from the event 0@"lot-1" "listed" on`)
	recorded := p.read()
	require.Empty(t, p.check(model(1, "INSERT INTO lots SELECT @title::text")), "other code with the same rows")

	message := p.check(model(1, insertUpper))
	require.Contains(t, message, raise, "although a later event removes the row")
	require.Contains(t, message, `than line 2 records. The event 0@"lot-1" "listed" now adds`)
	require.Contains(t, message, "\n+ lots title=\"VASE\"\n")
	require.Equal(t, recorded, p.read())

	require.Contains(t, p.check(model(2, insertUpper)), "added 2 lines")
	require.Empty(t, p.check(model(2, insertUpper)))
	require.Empty(t, p.check(model(1, insert)), "a rollback")
}

func TestEditsThatRebuildByThemselvesOnlyAddLines(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	require.Contains(t, p.check(lots(1, "title text", insert)), "added 1 lines")

	p.setSample(Listed{"vase"}, Closed{})
	require.Contains(t, p.check(lots(1, "title text", insert)), "added 1 lines", "a longer sample")
	require.Contains(t, p.check(lots(1, "title text", insert).On(onClosed("DELETE FROM lots"))), "added 1 lines", "a further handler")
	require.Contains(t, p.check(lots(1, "title varchar", insertUpper)), "added 2 lines", "other DDL")
}

func TestNullAndTheRowOfAValueCount(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	model := func(values string) *pgxstore.Model {
		return lots(1, "a int, b jsonb", "INSERT INTO lots VALUES "+values)
	}
	require.Contains(t, p.check(model("(1, '2'), (2, NULL)")), "added 1 lines")

	require.Empty(t, p.check(model("(2, NULL), (1, '2')")))
	require.Contains(t, p.check(model("(1, NULL), (2, '2')")), raise)
	require.Contains(t, p.check(model("(1, '2'), (2, 'null')")), raise)
}

func TestColumnsThatVaryAreLeftOut(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	const columns = `title text, n serial, seen timestamptz DEFAULT now(), day date DEFAULT current_date,
		seconds bigint DEFAULT extract(epoch FROM now()), later timestamptz(0) DEFAULT now() + '30 days',
		coin bool DEFAULT nextval('lots_n_seq') % 8 = 0`
	model := func(sql string) *pgxstore.Model { return lots(1, columns, sql) }

	require.Contains(t, p.check(model(insert)), `["lots.coin" "lots.day" "lots.later" "lots.n" "lots.seconds" "lots.seen"]`)
	require.Empty(t, p.check(model(insert)))
	require.Empty(t, p.check(model("INSERT INTO lots (title, day, coin) VALUES (@title, current_date + 1, true)")), "tomorrow")
	require.Contains(t, p.check(model(insertUpper)), raise)

	message := p.check(model("INSERT INTO lots (title, seen) VALUES (@title, @created)"))
	require.Contains(t, message, `the column "lots.seen" is now the same in each run`)
	require.Contains(t, message, raise)
	require.Contains(t, p.check(model("INSERT INTO lots (title) VALUES (random())")), `The columns ["lots.title"] now depend on`)
}

func TestTodaysDateInTheSampleIsCompared(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.setSample(Listed{time.Now().UTC().Format(time.DateOnly)})
	require.NotContains(t, p.check(lots(1, "title text", insert)), "not compared")
	require.Contains(t, p.check(lots(1, "title text", "INSERT INTO lots VALUES (@title || '!')")), raise)
}

// The file of this test is a sample of a stored format. Never change it to make the test pass.
func TestAStoredFileFitsEachRunOnEachMachine(t *testing.T) {
	t.Parallel()
	type Registered struct {
		Customer string
		Name     string `personal:"Customer"`
		Order    string
	}
	const (
		order = "5f0c2a9e-7b1d-4c63-9a48-e2d6b3f1c705"
		ddl   = `CREATE TABLE customers (n serial, name text, id uuid, created timestamptz, position bigint, metadata jsonb,
				wait interval DEFAULT '1 day', data bytea DEFAULT 'a', third float8 DEFAULT 1.0 / 3, raw json DEFAULT '"\u0000"');
			CREATE TABLE read_models (day date, is_of_order bool) PARTITION BY LIST (day);
			CREATE TABLE other_days PARTITION OF read_models DEFAULT`
	)

	p := newProject(t)
	p.file = "testdata/customers.txt"
	p.config.Partitions = 3
	const unusual = "TimeZone=Pacific/Honolulu DateStyle=German IntervalStyle=iso_8601 bytea_output=escape extra_float_digits=-3"
	for _, options := range []string{"", unusual} {
		events := typed.NewRegistry[Registered](typed.JSON[Registered]("registered")).Personal(typed.MemoryKeys())
		p.connect(options)
		p.write = func(client *eventstore.Client) {
			last := func(stream string) eventstore.ResolvedEvent {
				e, err := client.LastEvent(t.Context(), stream)
				require.NoError(t, err)
				return e
			}

			timed := events.Encode(Registered{"1", "Ann", order})
			timed[0] = timed[0].WithMetadata(map[string]any{"eventsrcTime": time.Now().UTC(), typed.KeyCorrelation: order})
			p.append(client, "customer-1", timed)
			p.append(client, "customer-2", events.Encode(Registered{"2", "Zoë", ""}).CausedBy(last("customer-1")))
			p.append(client, "customer-3 #", events.Encode(Registered{"3", "Eve", ""}).CausedBy(last("other-1")))
		}

		require.Empty(t, p.check(pgxstore.NewModel("customers", 1, ddl).From(events, "customer").
			On(func(_ context.Context, tx *pgxstore.Tx, e typed.Event[Registered]) error {
				tx.Queue("INSERT INTO customers (name, id, created, position, metadata) VALUES ($1, $2, $3, $4, $5)",
					e.Value.Name, e.Event.ID, e.Event.Created, e.Position.Commit, e.Event.Metadata)
				isOfOrder := strings.Contains(string(e.Event.Metadata), order)
				tx.Queue("INSERT INTO read_models VALUES ($1::timestamptz, $2)", e.Event.Created, isOfOrder)
				return nil
			})), options)
	}
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.setSample(Listed{"vase"}, Closed{})
	build := p.open(lotPage)
	data, err := os.ReadFile("testdata/lots.txt")
	require.NoError(t, err)
	clean := string(data)
	lines := slices.Collect(strings.Lines(clean))

	for name, content := range map[string]string{
		"BOM":              "\ufeff" + lines[1] + lines[2],
		"CRLF":             strings.ReplaceAll(clean, "\n", "\r\n"),
		"CR":               strings.ReplaceAll(clean, "\n", "\r"),
		"no final newline": strings.TrimSpace(clean),
		"comments":         strings.ReplaceAll(clean, "\n", " # note\n\n\t"),
		"merged":           lines[2] + "\ufeff" + clean,
	} {
		p.save(content)
		assert.Empty(t, p.checkBuild(build), name)
		assert.Equal(t, content, p.read(), name)
	}

	for content, want := range map[string]string{
		"\xff\xfe#\x00":          "save it as UTF-8",
		clean + "<<<<<<< HEAD\n": `line 4 is neither a line of CheckVersion nor a # comment: "<<<<<<< HEAD"`,
		clean + strings.ReplaceAll(lines[1], "\n", ` varies="\q"`):                      "line 4 is neither",
		clean + lines[1][:strings.Index(lines[1], "rows=")] + "rows=0123456789abcdef\n": "other rows than line 4 records",
	} {
		p.save(content)
		assert.Contains(t, p.checkBuild(build), want)
		assert.Equal(t, content, p.read())
	}

	start := "\ufeff" + strings.TrimSpace(lines[0]) + "\r\n" + strings.TrimSpace(lines[1])
	p.save(start)
	require.Contains(t, p.checkBuild(build), "added 1 lines")
	require.Equal(t, start+"\r\n"+strings.TrimSpace(lines[2])+"\r\n", p.read())

	p.file = t.TempDir()
	require.Contains(t, p.checkBuild(build), "cannot read the file")
}

func TestMessagesStayShort(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	require.Contains(t, p.check(lots(1, "title text", insert)), "added 1 lines")

	message := p.check(lots(1, "title text", `INSERT INTO lots SELECT n || repeat(E'\n\033', 1000) FROM generate_series(1, 50) n`))
	require.Contains(t, message, "and 30 more\n")
	require.NotContains(t, message, "\033")
	require.Less(t, len(message), 3000)
}

func TestMistakesAreNamedAndWriteNoFile(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.exec("CREATE TABLE totals (n int)")
	model := lots(1, "title text UNIQUE DEFERRABLE INITIALLY DEFERRED", insert)
	require.Contains(t, p.check(model.On(onClosed("SELECT"))), `the sample lacks the events ["closed"]`)
	require.Contains(t, p.checkBuild(nil), "the build is nil")

	renamed := typed.NewRegistry[any](typed.JSON[Listed]("listed"), typed.JSON[Closed]("ended"))
	require.Contains(t, p.check(model.From(renamed, "item").On(onClosed("SELECT"))), `lacks the events ["closed" "ended"]`)

	p.setSample(Listed{"vase"}, Closed{})
	calls := 0
	for want, handler := range map[string]func(context.Context, *pgxstore.Tx, typed.Event[Closed]) error{
		`the event 1@"lot-1" "closed" of the sample fails: ERROR: division by zero`: onClosed("SELECT 1 / 0"),
		"break a deferred constraint": onClosed("INSERT INTO lots SELECT * FROM lots"),
		`totals`:                      onClosed("UPDATE totals SET n = n + 1"),
		"no luck": func(context.Context, *pgxstore.Tx, typed.Event[Closed]) error {
			return errors.New("no luck")
		},
		"the tables have 2 rows in one run and 3 in another": func(_ context.Context, tx *pgxstore.Tx, _ typed.Event[Closed]) error {
			calls++
			tx.Queue(fmt.Sprintf("INSERT INTO lots SELECT generate_series(1, %d)", calls))
			return nil
		},
	} {
		message := p.check(model.On(handler))
		assert.Contains(t, message, want)
		assert.NotContains(t, message, "checkpoint")
	}

	p.setSample(slices.Repeat([]any{Listed{"vase"}}, 1001)...)
	require.Contains(t, p.check(model), "the sample has more than 1000 events")
	require.NoFileExists(t, p.file)
}

func TestABuildThatHasRunIsRefused(t *testing.T) {
	t.Parallel()
	for _, partitions := range []int{0, 2} {
		p := newProject(t)
		p.config.Partitions = partitions
		build := p.open(lots(1, "title text", insert))

		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- build.Listener.Run(ctx) }()
		err := build.Listener.CatchUp(ctx)
		stop()
		require.NoError(t, errors.Join(err, <-ended))

		require.Contains(t, p.checkBuild(build), "already has a checkpoint: do not run its listener")
	}
}

func TestTheBuildStaysEmpty(t *testing.T) {
	t.Parallel()
	p := newProject(t)
	p.setSample(Listed{"vase"}, Closed{}, Listed{"lamp"})
	build := p.open(lotPage)
	require.Contains(t, p.checkBuild(build), "added 3 lines")

	var rows int
	schema := build.Listener.Name()
	query := fmt.Sprintf("SELECT (SELECT count(*) FROM %s.lots) + (SELECT count(*) FROM %[1]s._checkpoints)", schema)
	require.NoError(t, p.pool.QueryRow(t.Context(), query).Scan(&rows))
	require.Zero(t, rows)
}
