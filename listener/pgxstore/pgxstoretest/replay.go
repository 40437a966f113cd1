package pgxstoretest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/direct"
	"github.com/goeventstore/eventstore/listener/pgxstore"
)

// allRuns is how often we handle the sample to find the columns that vary. A column with one random bit is the same in
// all runs once in 512 times.
const allRuns = 10

// replayer handles a sample several times, and keeps what each run has made of it.
type replayer struct {
	schema  string
	handler direct.Handler
	sample  []sampleEvent
	today   []string // the dates that a handler can get from a clock in any time zone, but not from the sample

	first      []snapshot            // the tables after each event of the first run
	firstEnded time.Time             // when that run ended
	sums       [][]map[string]uint64 // the result of columnSums, by run and event
}

func newReplayer(ctx context.Context, build *pgxstore.Build) (*replayer, error) {
	cfg, handler := direct.Open(build.Listener)
	r := &replayer{schema: cfg.Name, handler: handler}

	// This needs a transaction of its own, because one in which a handler runs may use no table outside the build.
	var d declaration
	err := r.rolledBack(ctx, func(tx *pgxstore.Tx) (err error) {
		d, err = r.readDeclaration(ctx, tx)
		return err
	})
	if err != nil {
		return nil, err
	}

	r.sample, err = readSample(ctx, cfg, d)
	if err != nil {
		return nil, err
	}

	for days := -1; days <= 1; days++ {
		date := time.Now().UTC().AddDate(0, 0, days).Format(time.DateOnly)
		if !slices.ContainsFunc(r.sample, func(e sampleEvent) bool { return e.contains(date) }) {
			r.today = append(r.today, date)
		}
	}
	return r, nil
}

// rolledBack calls do in a transaction of the build, and rolls it back. The store may repeat the call.
func (r *replayer) rolledBack(ctx context.Context, do func(*pgxstore.Tx) error) error {
	errRollBack := errors.New("roll back")
	var failure error
	err := r.handler.InTx(ctx, r.schema, func(tx any, at eventstore.Checkpoint) (eventstore.Checkpoint, error) {
		failure = do(tx.(*pgxstore.Tx))
		return at, errors.Join(failure, errRollBack)
	})
	if failure != nil || errors.Is(err, errRollBack) {
		return failure // without the words that the store adds about its checkpoint
	}
	return err
}

// readDeclaration reads the build's row of read_models. It fails unless the build is new.
func (r *replayer) readDeclaration(ctx context.Context, tx *pgxstore.Tx) (d declaration, _ error) {
	// The search path begins with the build, which can have a table called read_models itself, and goes on with the
	// pool's own path. Partitions have checkpoints under other names than the listener's.
	const locate = `SELECT (current_schemas(false))[2], EXISTS (SELECT FROM _checkpoints WHERE checkpoint <> '')`
	var catalogSchema string
	var hasRun bool
	if err := tx.QueryRow(ctx, locate).Scan(&catalogSchema, &hasRun); err != nil {
		return d, fmt.Errorf("examine the build %s: %w", r.schema, err)
	}
	if hasRun {
		return d, fmt.Errorf("the build %s already has a checkpoint: do not run its listener, "+
			"and open the model in a new database or with a Config.Name of its own", r.schema)
	}

	query := "SELECT shape, handlers FROM " + pgx.Identifier{catalogSchema, "read_models"}.Sanitize() + " WHERE schema = $1"
	if err := tx.QueryRow(ctx, query, r.schema).Scan(&d.shape, &d.handlers); err != nil {
		return d, fmt.Errorf("find the build %s in read_models: %w", r.schema, err)
	}
	return d, nil
}

// replayUpTo handles the sample until there have been that many runs.
func (r *replayer) replayUpTo(ctx context.Context, runs int) error {
	for len(r.sums) < runs {
		if len(r.sums) == allRuns-1 { // a column with the time in seconds must differ in the last run at least
			if err := pause.For(ctx, time.Second-time.Since(r.firstEnded)); err != nil {
				return err
			}
		}

		var snapshots []snapshot
		err := r.rolledBack(ctx, func(tx *pgxstore.Tx) (err error) {
			snapshots, err = r.handleSample(ctx, tx)
			return err
		})
		if err != nil {
			return err
		}
		if err := r.record(snapshots); err != nil {
			return err
		}
	}
	return nil
}

// fixOutput makes the text of values the same on every machine.
const fixOutput = `SELECT set_config('TimeZone', 'UTC', true), set_config('DateStyle', 'ISO', true),
	set_config('IntervalStyle', 'postgres', true), set_config('bytea_output', 'hex', true),
	set_config('extra_float_digits', '1', true)`

// handleSample returns the tables after each event.
func (r *replayer) handleSample(ctx context.Context, tx *pgxstore.Tx) ([]snapshot, error) {
	tx.Queue(fixOutput)

	tables := newSnapshotter(r.schema)
	snapshots := make([]snapshot, len(r.sample))
	for i, e := range r.sample {
		_, err := r.handler.Call(ctx, tx, []eventstore.ResolvedEvent{e.ResolvedEvent})
		if err == nil {
			err = direct.Flush(tx)
		}
		if err != nil {
			return nil, fmt.Errorf("the event %s of the sample fails: %w", e, err)
		}

		snapshots[i], err = tables.take(ctx, tx)
		if err != nil {
			return nil, fmt.Errorf("after the event %s: %w", e, err)
		}
	}

	// Make the checks that a commit would make.
	if _, err := tx.Exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE"); err != nil {
		return nil, fmt.Errorf("the rows of the sample break a deferred constraint: %w", err)
	}
	return snapshots, direct.CheckTables(tx)
}

// record adds the result of a run.
func (r *replayer) record(snapshots []snapshot) error {
	if r.first == nil {
		r.first = snapshots
		r.firstEnded = time.Now()
	}

	sums := make([]map[string]uint64, len(snapshots))
	for i, s := range snapshots {
		if len(s) != len(r.first[i]) {
			return fmt.Errorf("after the event %s, the tables have %d rows in one run and %d in another: "+
				"a handler must not depend on the clock, on chance or on a variable that it changes", r.sample[i], len(r.first[i]), len(s))
		}
		sums[i] = s.columnSums()
	}
	r.sums = append(r.sums, sums)
	return nil
}

// variants counts the different contents that a column has had after the event with that index, in the runs so far.
func (r *replayer) variants(event int, column string) int {
	isSeen := make(map[uint64]bool)
	for _, run := range r.sums {
		isSeen[run[event][column]] = true
	}
	return len(isSeen)
}

// unstableColumns returns the columns that a later test may find different after the event with that index.
func (r *replayer) unstableColumns(event int) map[string]instability {
	unstable := make(map[string]instability)
	for _, row := range r.first[event] {
		for _, c := range row.cells {
			if slices.ContainsFunc(r.today, func(date string) bool { return strings.Contains(c.value, date) }) {
				unstable[c.column] = mayVary
			}
		}
	}

	for column := range r.sums[0][event] {
		switch variants := r.variants(event, column); {
		case variants == len(r.sums):
			unstable[column] = varies
		case variants > 1:
			unstable[column] = mayVary
		}
	}
	return unstable
}
