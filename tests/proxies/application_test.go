package proxies_test

import (
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/typed"
)

const (
	documentSize = 100_000
	pipelined    = 16               // documents in flight, together above the default body limit of nginx
	idleTime     = 80 * time.Second // above each idle timeout of nginx and HAProxy
	slowJob      = 70 * time.Second // above the timeouts for calls
)

type incremented struct{}

// application uses one client with its default settings.
type application struct {
	t        *testing.T
	client   *eventstore.Client
	counters *eventsrc.View[incremented, int64]

	documents, jobs int // appended so far
	increments      atomic.Int64
	seen            [2]atomic.Int64 // documents that each listener has got
	warnings        locked.Text

	mu      sync.Mutex
	handled map[groupJob]int // how often a worker has finished each job
}

type groupJob struct {
	group  string
	number int64
}

// runApplication runs the application through the proxy at target, and checks its results with a direct client. Each busy
// phase has this number of rounds, with a pause after each.
func runApplication(t *testing.T, direct *eventstore.Client, reload func(), rounds int, pause time.Duration, target string, opts ...eventstore.Option) {
	t.Helper()
	a := &application{t: t, handled: make(map[groupJob]int)}
	log := slog.New(slog.NewTextHandler(&a.warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	var err error
	a.client, err = eventstore.Connect(t.Context(), target, append(opts, eventstore.WithLogger(log))...)
	require.NoError(t, err)
	defer func() { require.NoError(t, a.client.Close()) }()
	stream := eventsrc.NewStream(eventsrc.On(a.client), "counter", typed.NewRegistry[incremented](typed.JSON[incremented]("incremented")))
	a.counters = eventsrc.NewView(stream, eventsrc.ViewConfig[incremented, int64]{
		Evolve: func(n int64, _ typed.Event[incremented]) int64 { return n + 1 },
	})
	ctx, cancel := context.WithCancel(t.Context())
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	a.startListener(ctx, &background, &a.seen[0], listener.Config{Stream: "documents"})
	a.startListener(ctx, &background, &a.seen[1], listener.Config{Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix("documents")})
	a.startWorker(ctx, &background, "busy", slowJob)
	a.startWorker(ctx, &background, "idle", 0)

	a.work(rounds, pause)
	a.addJob("slow")
	time.Sleep(idleTime)
	a.work(rounds, pause)
	require.Zero(t, a.client.Stats().Reconnects, a.warnings.String())
	require.Empty(t, a.warnings.String())

	a.addJob("slow")
	background.Go(func() {
		time.Sleep(time.Duration(rounds) * pause / 2)
		reload()
	})
	a.work(rounds, pause)
	afterReload := a.client.Stats().Reconnects
	time.Sleep(idleTime)
	a.work(rounds, pause)
	a.check(direct)
	require.Equal(t, afterReload, a.client.Stats().Reconnects, a.warnings.String())
	t.Logf("%d documents, %d increments, %d jobs with %d deliveries to two groups, %d reconnects at the reload",
		a.documents, a.increments.Load(), a.jobs, a.deliveries(), afterReload)
}

// work appends documents and jobs, while eight goroutines change the same aggregate.
func (a *application) work(rounds int, pause time.Duration) {
	for range rounds {
		var updates sync.WaitGroup
		for range 8 {
			updates.Go(a.increment)
		}
		a.addDocuments()
		a.addJob("quick")
		updates.Wait()
		require.False(a.t, a.t.Failed(), a.warnings.String())
		time.Sleep(pause)
	}
}

func (a *application) increment() {
	for range 4 {
		_, err := a.counters.Update(a.t.Context(), "hot", func(int64) ([]incremented, error) { return []incremented{{}}, nil })
		if assert.NoError(a.t, err) {
			a.increments.Add(1)
		}
	}
}

func (a *application) addDocuments() {
	var all []*eventstore.PendingWrite
	for i := range pipelined {
		data := binary.AppendVarint(make([]byte, 0, documentSize), int64(a.documents+i))[:documentSize]
		all = append(all, a.client.AppendAsync(a.t.Context(), "documents", eventstore.Any, []eventstore.EventData{{Type: "saved", Data: data}}))
	}
	for _, pending := range all {
		result, err := pending.Wait(a.t.Context())
		require.NoError(a.t, err)
		require.EqualValues(a.t, a.documents, result.Last)
		a.documents++
	}
}

func numberOf(document eventstore.ResolvedEvent) int64 {
	n, _ := binary.Varint(document.Event.Data)
	return n
}

func (a *application) addJob(kind string) {
	_, err := a.client.AppendOne(a.t.Context(), "jobs", eventstore.Any, eventstore.JSONEvent(kind, a.jobs))
	require.NoError(a.t, err)
	a.jobs++
}

func (a *application) startListener(ctx context.Context, background *sync.WaitGroup, seen *atomic.Int64, cfg listener.Config) {
	cfg.Name, cfg.Store = "documents", listener.MemoryStore()
	l, err := listener.New(a.client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
		assert.Equal(a.t, seen.Add(1)-1, numberOf(e), "a listener gets each document once, in order")
		return nil
	})
	require.NoError(a.t, err)
	background.Go(func() {
		err := l.Run(ctx)
		assert.Error(a.t, ctx.Err(), "the listener has ended with %v", err)
	})
}

// startWorker creates a group, and starts a worker that needs a time for each slow job.
func (a *application) startWorker(ctx context.Context, background *sync.WaitGroup, group string, slow time.Duration) {
	settings := persistent.DefaultSettings()
	settings.MessageTimeout = 5 * time.Minute
	require.NoError(a.t, persistent.Create(ctx, a.client, "jobs", group, settings))
	worker, err := persistent.Join(ctx, a.client, persistent.Config{Stream: "jobs", Group: group, MessageTimeout: settings.MessageTimeout})
	require.NoError(a.t, err)
	background.Go(func() {
		defer func() { assert.NoError(a.t, worker.Close()) }() //nolint:contextcheck // Close has no context
		err := worker.RunEvents(ctx, 4, func(ctx context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Type == "slow" {
				select {
				case <-time.After(slow):
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			a.mu.Lock()
			defer a.mu.Unlock()
			a.handled[groupJob{group, e.Event.Number}]++
			return nil
		})
		assert.Error(a.t, ctx.Err(), "the worker has ended with %v", err)
	})
}

func (a *application) deliveries() (n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, times := range a.handled {
		n += times
	}
	return n
}

func (a *application) check(direct *eventstore.Client) {
	t := a.t
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		for i := range a.seen {
			assert.EqualValues(t, a.documents, a.seen[i].Load(), "documents that a listener has got")
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		assert.Len(t, a.handled, 2*a.jobs, "jobs that the workers have finished")
	}, time.Minute, 100*time.Millisecond)
	// An ack is lost if it is on its way when the proxy ends the call. The server then delivers the job again.
	require.LessOrEqual(t, a.deliveries(), 2*a.jobs+2)

	var stored []int64
	for e, err := range direct.ReadStream(t.Context(), "documents", eventstore.Start) {
		require.NoError(t, err)
		stored = append(stored, numberOf(e)-e.Event.Number)
	}
	require.Equal(t, slices.Repeat([]int64{0}, a.documents), stored)
	for stream, events := range map[string]int64{"counter-hot": a.increments.Load(), "jobs": int64(a.jobs)} {
		last, err := direct.LastEvent(t.Context(), stream)
		require.NoError(t, err)
		require.Equal(t, events-1, last.Event.Number, stream)
	}
}
