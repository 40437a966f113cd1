package pgxstore_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/base/parallel"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/typed"
)

// These benchmarks compare a Model with a peer in turns, and report the medians of the ratios.

// arena is an event store with books, and a database.
type arena struct {
	*testing.B
	client *eventstore.Client
	pool   *pgxpool.Pool
	builds int
}

func newArena(b *testing.B, streams, loans int) *arena {
	b.Helper()
	postgres.Need(b)
	require.NoError(b, startShared())

	schema := fmt.Sprint("test", schemas.Add(1))
	pool, err := pgxpool.New(b.Context(), shared.Source("postgres")+" options=-csearch_path="+schema)
	require.NoError(b, err)
	b.Cleanup(pool.Close)
	require.NoError(b, errorOf(pool.Exec(b.Context(), `CREATE SCHEMA `+schema)))

	client, err := eventstore.Connect(b.Context(), eventstoretest.Run(b, eventstoretest.Dev()).DirectURL())
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, client.Close()) })

	events := append([]any{Shelved{"The Life and Opinions of Tristram Shandy"}}, slices.Repeat([]any{Borrowed{}}, loans)...)
	require.NoError(b, parallel.Range(b.Context(), 64, streams, func(ctx context.Context, i int) error {
		return errorOf(client.Append(ctx, "book-"+strconv.Itoa(i), eventstore.NoStream, bookEvents.Encode(events...)))
	}))
	return &arena{B: b, client: client, pool: pool}
}

func queueLoan(_ context.Context, tx *pgxstore.Tx, e typed.Event[Borrowed]) error {
	tx.Queue(`UPDATE books SET loans = loans + 1 WHERE id = $1`, e.StreamKey())
	return nil
}

// newBuild returns an empty build.
func (a *arena) newBuild(cfg listener.Config) *pgxstore.Build {
	a.builds++
	build, err := books(a.builds, booksDDL).On(queueLoan).Open(a.Context(), a.client, a.pool, cfg)
	require.NoError(a, err)
	return build
}

// newByHand returns a listener from NewTx that does the same in an empty table.
func (a *arena) newByHand() *listener.Listener {
	require.NoError(a, errorOf(a.pool.Exec(a.Context(), `DROP TABLE IF EXISTS books, checkpoints;`+booksDDL)))
	require.NoError(a, pgxstore.CreateTable(a.Context(), a.pool, "checkpoints"))
	store, err := pgxstore.New(a.Context(), a.pool, "checkpoints")
	require.NoError(a, err)

	cfg := listener.Config{Name: "books", Stream: eventstore.AllStreams, Where: eventstore.Category("book")}
	l, err := listener.NewTx(a.client, cfg, store, typed.TxHandler(bookEvents, func(ctx context.Context, tx *pgxstore.Tx, e typed.Event[any]) error {
		if shelved, isShelved := e.Value.(Shelved); isShelved {
			return shelve(ctx, tx, typed.Event[Shelved]{ResolvedEvent: e.ResolvedEvent, Value: shelved})
		}
		return queueLoan(ctx, tx, typed.Event[Borrowed]{ResolvedEvent: e.ResolvedEvent})
	}))
	require.NoError(a, err)
	return l
}

// whileRunning returns how long f takes while a listener runs.
func (a *arena) whileRunning(l *listener.Listener, f func(context.Context) error) time.Duration {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(a.Context())
	defer stop()

	start := time.Now()
	running.Go(func() { assert.NoError(a, l.Run(ctx)) })
	require.NoError(a, f(ctx))
	return time.Since(start)
}

func medianOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

func BenchmarkModelCatchUp(b *testing.B) {
	const streams, loans = 10_000, 9
	a := newArena(b, streams, loans)
	catchUp := func(l *listener.Listener) float64 { return a.whileRunning(l, l.CatchUp).Seconds() }

	var rates, ratios, checks []float64
	for b.Loop() {
		byHand := catchUp(a.newByHand())
		unchecked := catchUp(a.newBuild(listener.Config{AllowTruncated: true}).Listener)
		rates = append(rates, streams*(1+loans)/unchecked)
		ratios = append(ratios, unchecked/byHand)

		both := 2 * a.firstCheck().Seconds()
		checks = append(checks, 100*both/(unchecked+both))
	}
	b.ReportMetric(medianOf(rates), "events/s")
	b.ReportMetric(medianOf(ratios), "times-NewTx")
	b.ReportMetric(medianOf(checks), "%-for-both-checks")
}

// checkStart records when a build logs that it begins a check for removed events.
type checkStart struct{ time.Time }

func (c *checkStart) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("checking that no event")) {
		c.Time = time.Now()
	}
	return len(line), nil
}

// firstCheck returns how long a new build takes to check for removed events, which it does before OnInit.
func (a *arena) firstCheck() (took time.Duration) {
	var start checkStart
	checked := make(chan struct{})
	build := a.newBuild(listener.Config{Logger: slog.New(slog.NewTextHandler(&start, nil)), OnInit: func(ctx context.Context) error {
		took = time.Since(start.Time)
		close(checked)
		<-ctx.Done()
		return nil
	}})

	a.whileRunning(build.Listener, func(context.Context) error {
		<-checked
		return nil
	})
	return took
}

func BenchmarkModelCheckMemory(b *testing.B) {
	liveBytes := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}

	for _, streams := range []int{100_000, 1_000_000} {
		b.Run(strconv.Itoa(streams), func(b *testing.B) {
			a := newArena(b, streams, 0)
			before, peak := liveBytes(), 0.0

			sampling, stop := context.WithCancel(b.Context())
			var sampler sync.WaitGroup
			sampler.Go(func() {
				for sampling.Err() == nil {
					peak = max(peak, liveBytes())
				}
			})
			for b.Loop() {
				a.firstCheck()
			}
			stop()
			sampler.Wait()
			b.ReportMetric((peak-before)/1e6, "peak-MB")
		})
	}
}

func BenchmarkModelLiveEvent(b *testing.B) {
	const events = 200
	a := newArena(b, 1, 0)
	live := func(l *listener.Listener) (perEvent float64) {
		a.whileRunning(l, func(ctx context.Context) error {
			require.NoError(b, l.CatchUp(ctx))
			start := time.Now()
			for range events {
				written, err := a.client.Append(ctx, "book-0", eventstore.Any, bookEvents.Encode(Borrowed{}))
				require.NoError(b, err)
				require.NoError(b, l.WaitFor(ctx, "book-0", int64(written.Last)))
			}
			perEvent = float64(time.Since(start).Microseconds()) / events
			return nil
		})
		return perEvent
	}

	var times, ratios []float64
	for b.Loop() {
		byHand, model := live(a.newByHand()), live(a.newBuild(listener.Config{}).Listener)
		times = append(times, model)
		ratios = append(ratios, model/byHand)
	}
	b.ReportMetric(medianOf(times), "µs/event")
	b.ReportMetric(medianOf(ratios), "times-NewTx")
}

func BenchmarkModelQuery(b *testing.B) {
	const streams, queries = 10_000, 200
	a := newArena(b, streams, 0)
	byHand, build := a.newByHand(), a.newBuild(listener.Config{})
	a.whileRunning(byHand, byHand.CatchUp)
	a.whileRunning(build.Listener, build.Listener.CatchUp)

	for name, sql := range map[string]string{
		"row":  `SELECT title, loans FROM books WHERE id = $1`,
		"page": `SELECT title, loans FROM books WHERE id >= $1 ORDER BY id LIMIT 50`,
	} {
		query := func(db sqlcDB) float64 {
			start := time.Now()
			for i := range queries {
				var title string
				var loans int
				rows, _ := db.Query(b.Context(), sql, strconv.Itoa(i*37))
				for rows.Next() {
					_ = rows.Scan(&title, &loans) // the rows have the error too
				}
				require.NoError(b, rows.Err())
			}
			return float64(time.Since(start).Microseconds()) / queries
		}

		b.Run(name, func(b *testing.B) {
			var times, ratios []float64
			for b.Loop() {
				alone, model := query(a.pool), query(build)
				times = append(times, model)
				ratios = append(ratios, model/alone)
			}
			b.ReportMetric(medianOf(times), "µs/query")
			b.ReportMetric(medianOf(ratios), "times-pgx")
		})
	}
}
