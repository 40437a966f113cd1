//go:build unix

package sagas

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

type (
	Placed struct {
		Item string
		Due  time.Time
	}
	Reserved struct{ Order string }
	Expired  struct{}
)

var events = typed.NewRegistry[any](typed.JSON[Placed]("placed"), typed.JSON[Reserved]("reserved"), typed.JSON[Expired]("expired"))

type Order struct{ Due time.Time }

func (o Order) due() time.Time { return o.Due }

func (Order) expire(time.Time) []any { return []any{Expired{}} }

func ordersOn(client *eventstore.Client) *eventsrc.View[any, Order] {
	return eventsrc.NewStream(eventsrc.On(client), "order", events).View(func(_ Order, e typed.Event[any]) Order {
		placed, _ := e.Value.(Placed)
		return Order{placed.Due}
	})
}

var quiet = slog.New(slog.DiscardHandler)

// connect starts an embedded server on loopback, and returns a client of it.
func connect(b *testing.B) (_ *eventstore.Client, stop func()) {
	b.Helper()
	srv, err := server.Start(server.Config{Logger: quiet})
	require.NoError(b, err)
	client, err := eventstore.Connect(b.Context(), srv.AdminURL(), eventstore.WithLogger(quiet))
	require.NoError(b, err)

	return client, func() {
		require.NoError(b, client.Close())
		require.NoError(b, srv.Close())
	}
}

// serverVariable makes the test binary run a server until its input is closed.
const serverVariable = "SAGAS_BENCH_SERVER"

func TestMain(m *testing.M) {
	if os.Getenv(serverVariable) == "" {
		os.Exit(m.Run())
	}

	srv, err := server.Start(server.Config{Logger: quiet})
	if err != nil {
		panic(err)
	}
	fmt.Println(srv.AdminURL())
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// connectToProcess is like connect, but the server runs in another process, so that its memory and time do not count.
func connectToProcess(b *testing.B) (_ *eventstore.Client, stop func()) {
	b.Helper()
	cmd := exec.CommandContext(b.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), serverVariable+"=1")
	input, err := cmd.StdinPipe()
	require.NoError(b, err)
	output, err := cmd.StdoutPipe()
	require.NoError(b, err)
	require.NoError(b, cmd.Start())

	var url string
	_, err = fmt.Fscanln(output, &url)
	require.NoError(b, err)
	client, err := eventstore.Connect(b.Context(), url, eventstore.WithLogger(quiet))
	require.NoError(b, err)

	return client, func() {
		require.NoError(b, client.Close())
		require.NoError(b, input.Close())
		require.NoError(b, cmd.Wait())
	}
}

// place stores orders whose keys are UUIDs.
func place(b *testing.B, client *eventstore.Client, count int, order func(i int) Placed) {
	b.Helper()
	pending := make([]*eventstore.PendingWrite, 0, 500)
	for i := range count {
		stream := fmt.Sprint("order-", uuid.New())
		pending = append(pending, client.AppendAsync(b.Context(), stream, eventstore.NoStream, events.Encode(order(i))))
		if len(pending) < cap(pending) && i < count-1 {
			continue
		}

		for _, write := range pending {
			_, err := write.Wait(b.Context())
			require.NoError(b, err)
		}
		pending = pending[:0]
	}
}

func start(b *testing.B, run func(context.Context) error) (stop func()) {
	b.Helper()
	ctx, cancel := context.WithCancel(b.Context())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()

	return func() {
		cancel()
		require.NoError(b, <-done)
	}
}

func waitUntil(b *testing.B, isDone func() bool) {
	b.Helper()
	require.Eventually(b, isDone, 20*time.Minute, 2*time.Millisecond)
}

// cpuTime returns the time that this process has used.
func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func liveHeap() uint64 {
	runtime.GC()
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}
