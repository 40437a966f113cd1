package sqltest

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/heap"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/pgxstore"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// These tests print the figures of bench/README.md. The server has a process of its own, because its
// buffers would otherwise count as those of the client.

// serverVariable makes the program of the test run serverMain.
const serverVariable = "SQLTEST_SERVER"

// The server has this many notes of 256 bytes.
const (
	noteStreams    = 40
	notesPerStream = 1000
)

// serverMain prints the connection string of a server, and serves until its standard input ends.
func serverMain() {
	dialect := server.Dialect261()
	dialect.TLS = false
	srv, err := server.Start(server.Config{Dialect: dialect, NoAuth: true})
	if err != nil {
		fmt.Fprintln(os.Stderr, "start the server:", err)
		os.Exit(1)
	}
	fmt.Printf("kurrentdb://%s?tls=false\n", strings.TrimPrefix(srv.HTTPURL(), "http://"))
	_, _ = io.Copy(io.Discard, os.Stdin)
	os.Exit(0)
}

// startServerWithNotes returns the connection string of a server in another process.
func startServerWithNotes(t *testing.T) (target string) {
	t.Helper()
	p := kills.Start(t, context.WithoutCancel(t.Context()), serverVariable+"=1")
	if !p.Lines.Scan() {
		err := p.Wait()
		t.Fatalf("the server has ended at its start: %v\n%s", err, &p.Stderr)
	}
	t.Cleanup(func() {
		p.Kill()
		_ = p.Wait()
	})
	target = p.Lines.Text()
	writer := connectUntilCleanup(t, target)
	notes := slices.Repeat([]eventstore.EventData{{Type: "noted", Data: make([]byte, 256)}}, notesPerStream)
	for i := range noteStreams {
		_, err := writer.Append(t.Context(), fmt.Sprint("note-", i), eventstore.NoStream, notes)
		require.NoError(t, err)
	}
	return target
}

func connectUntilCleanup(t *testing.T, target string) *eventstore.Client {
	t.Helper()
	client, err := eventstore.Connect(t.Context(), target)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client
}

func TestTheMemoryOfThirtyRebuilds(t *testing.T) {
	testenv.FullLaneOnly(t)
	const models = 30
	pool := postgres(t).pool(t)
	require.NoError(t, pgxstore.CreateTable(t.Context(), pool, "checkpoints"))
	store, err := pgxstore.New(t.Context(), pool, "checkpoints")
	require.NoError(t, err)
	target := startServerWithNotes(t)

	var handled atomic.Int64
	plain := func(client *eventstore.Client, cfg listener.Config) (*listener.Listener, error) {
		return listener.New(client, cfg, func(context.Context, eventstore.ResolvedEvent) error {
			handled.Add(1)
			return nil
		})
	}
	queued := func(client *eventstore.Client, cfg listener.Config) (*listener.Listener, error) {
		return listener.NewTx(client, cfg, store, func(_ context.Context, tx *pgxstore.Tx, e eventstore.ResolvedEvent) error {
			tx.Queue("SELECT $1::text, $2::bytea", e.Event.Stream, e.Event.Data)
			handled.Add(1)
			return nil
		})
	}
	for _, c := range []struct {
		cfg    listener.Config
		create func(*eventstore.Client, listener.Config) (*listener.Listener, error)
	}{
		{listener.Config{Name: "New"}, plain},
		{listener.Config{Name: "NewTx"}, queued},
		{listener.Config{Name: "NewTx with small pages and transactions", PageSize: 100, SaveEvery: 500}, queued},
	} {
		t.Run(c.cfg.Name, func(t *testing.T) {
			handled.Store(0)
			client := connectUntilCleanup(t, target)
			before := heap.Live()
			var running sync.WaitGroup
			for i := range models {
				ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
				cfg := c.cfg
				cfg.Name = fmt.Sprint(cfg.Name, i)
				cfg.Stream = eventstore.AllStreams
				cfg.Where = eventstore.Category("note")
				cfg.OnCaughtUp = func(context.Context) { stop() }
				l, err := c.create(client, cfg)
				require.NoError(t, err)
				running.Go(func() { assert.NoError(t, l.Run(ctx)) })
			}
			used := peakOfHeap(running.Wait) - before
			require.GreaterOrEqual(t, handled.Load(), int64(models*noteStreams*notesPerStream))
			logMemory(t, used, models)
		})
	}
}

func TestTheMemoryOfAThousandSubscriptions(t *testing.T) {
	testenv.FullLaneOnly(t)
	const subscriptions = 1000
	const taken = 510 // past the first page
	client := connectUntilCleanup(t, startServerWithNotes(t))
	cfg := subscription.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("note")}
	before := heap.Live()
	var running sync.WaitGroup
	for range subscriptions {
		sub, err := subscription.Open(t.Context(), client, cfg)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, sub.Close()) })
		running.Go(func() {
			for range taken {
				_, err := sub.Recv(t.Context())
				if !assert.NoError(t, err) {
					return
				}
			}
		})
	}
	logMemory(t, peakOfHeap(running.Wait)-before, subscriptions)
}

func logMemory(t *testing.T, used, consumers int64) {
	t.Helper()
	t.Logf("%d MiB, or %.2f MiB for each", used>>20, float64(used)/float64(consumers)/(1<<20))
}

// peakOfHeap returns the largest heap that it sees until wait has returned.
func peakOfHeap(wait func()) (peak int64) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		wait()
	}()
	for {
		select {
		case <-done:
			return max(peak, reachableBytes())
		case <-time.After(100 * time.Millisecond):
			peak = max(peak, reachableBytes())
		}
	}
}

// reachableBytes returns what a collection has marked. heap.Live would add what the consumers have allocated since.
// What they allocate during the collection still counts, unless GODEBUG has gcstoptheworld=1.
func reachableBytes() int64 {
	runtime.GC()
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}
