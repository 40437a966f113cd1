package calls

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/sqlstorage"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
	"github.com/goeventstore/eventstore/listener/sqlstore"
)

// BenchmarkBesideARival measures the occasional commands of one replica, while another never stops writing to the key.
// Give it a number of commands, such as -benchtime 20x.
func BenchmarkBesideARival(b *testing.B) {
	onEachStorage(b, func(b *testing.B, connect func() eventsrc.Storage) {
		b.Helper()
		var rival, quiet outcomes
		stop := rival.keepWriting(b, connect())
		defer stop()

		accounts := newAccounts(connect(), nil)
		for b.Loop() {
			time.Sleep(20 * time.Millisecond) // so that the rival is ahead again
			quiet.command(b, accounts)
		}
		quiet.report(b)
	})
}

// BenchmarkCrowd lets 30 replicas write to one key without a break. An operation lasts a second.
func BenchmarkCrowd(b *testing.B) {
	onEachStorage(b, func(b *testing.B, connect func() eventsrc.Storage) {
		b.Helper()
		var crowd outcomes
		var appends atomic.Int64
		var stops []func()
		for range 30 {
			stops = append(stops, crowd.keepWriting(b, counted{connect(), &appends}))
		}

		for b.Loop() {
			time.Sleep(time.Second)
		}
		stored, attempts := crowd.stored(), appends.Load()

		var stopping sync.WaitGroup
		for _, stop := range stops {
			stopping.Go(stop)
		}
		stopping.Wait()

		crowd.report(b)
		b.ReportMetric(float64(stored)/b.Elapsed().Seconds(), "stored/s")
		b.ReportMetric(float64(attempts)/float64(stored), "appends/stored")
	})
}

// onEachStorage runs f on the embedded server with a round trip of 1 ms, and on PostgreSQL. Each call of connect opens
// the storage for another replica.
func onEachStorage(b *testing.B, f func(b *testing.B, connect func() eventsrc.Storage)) {
	b.Helper()
	b.Run("server", func(b *testing.B) {
		connect := startServer(b, time.Millisecond)
		f(b, func() eventsrc.Storage { return eventsrc.On(connect()) })
	})

	b.Run("postgres", func(b *testing.B) {
		pg := postgres.Run(b)
		f(b, func() eventsrc.Storage {
			db, err := sql.Open("pgx", pg.URL("postgres"))
			require.NoError(b, err)
			b.Cleanup(func() { require.NoError(b, db.Close()) })

			storage, err := sqlstorage.New(b.Context(), db, sqlstore.Postgres, "events")
			require.NoError(b, err)
			return storage
		})
	})
}

type counted struct {
	eventsrc.Storage
	appends *atomic.Int64
}

func (c counted) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	c.appends.Add(1)
	return c.Storage.Append(ctx, stream, expected, events)
}

// outcomes collects the results of commands for one key.
type outcomes struct {
	mu     sync.Mutex
	times  []time.Duration // of all commands, also of those that failed
	failed int
}

func (o *outcomes) command(b *testing.B, accounts *eventsrc.View[any, Balance]) {
	b.Helper()
	start := time.Now()
	err := deposit(b.Context(), accounts, "7")
	took := time.Since(start)

	o.mu.Lock()
	defer o.mu.Unlock()
	o.times = append(o.times, took)
	if errors.Is(err, eventsrc.ErrTooManyConflicts) {
		o.failed++
	} else if err != nil {
		b.Error(err)
	}
}

// keepWriting starts a replica that sends one command after another. stop waits for the last one.
func (o *outcomes) keepWriting(b *testing.B, storage eventsrc.Storage) (stop func()) {
	b.Helper()
	accounts := newAccounts(storage, nil)
	var isStopped atomic.Bool
	var writing sync.WaitGroup
	writing.Go(func() {
		for !isStopped.Load() {
			o.command(b, accounts)
		}
	})

	return func() {
		isStopped.Store(true)
		writing.Wait()
	}
}

func (o *outcomes) stored() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.times) - o.failed
}

// report may be called once no command is running.
func (o *outcomes) report(b *testing.B) {
	b.Helper()
	slices.Sort(o.times)
	b.ReportMetric(0, "ns/op") // it would include the pauses
	b.ReportMetric(float64(o.failed), "failed")
	b.ReportMetric(o.times[len(o.times)/2].Seconds()*1000, "median-ms")
	b.ReportMetric(o.times[len(o.times)-1].Seconds()*1000, "longest-ms")
}
