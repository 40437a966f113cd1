package examples_test

import (
	"context"
	"log"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

func ignoreEvent(context.Context, eventstore.ResolvedEvent) error { return nil }

// The code and the claims of how-to/read-models.md, how-to/own-tables.md and reference/listener.md that need no
// database.

func runInMemory(ctx context.Context, client *eventstore.Client, updateBalance listener.Handler) error {
	cfg := listener.Config{Name: "balances", Stream: eventstore.AllStreams, Where: eventstore.Category("account")}
	l, err := listener.New(client, cfg, updateBalance)
	if err != nil {
		return err
	}
	return l.Run(ctx)
}

func TestAReadModelInMemoryBeginsAtTheFirstEventInEachProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		for _, stream := range []string{"account-1", "order-1", "account-2"} {
			_, err := client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent("opened", nil))
			require.NoError(t, err)
		}

		for range 2 {
			var handled []string
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			err := runInMemory(ctx, client, func(_ context.Context, e eventstore.ResolvedEvent) error {
				handled = append(handled, e.Event.Stream)
				return nil
			})
			cancel()

			require.NoError(t, err)
			require.Equal(t, []string{"account-1", "account-2"}, handled)
		}
	})
}

func writeAndWait(
	ctx context.Context, w http.ResponseWriter, client *eventstore.Client, l *listener.Listener, event eventstore.EventData,
) {
	written, err := client.AppendOne(ctx, "account-7", eventstore.Any, event)
	if err != nil {
		replyWithError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	err = l.WaitFor(ctx, "account-7", int64(written.Last))
	if err != nil {
		log.Printf("a write is not in the read model: %v", err)
		w.WriteHeader(http.StatusAccepted) // stored, but queries may not show it yet
		return
	}
	w.WriteHeader(http.StatusOK)
}

// runListener runs a listener until the test ends.
func runListener(t *testing.T, l *listener.Listener) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- l.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
}

func TestAWriteSucceedsAlthoughWaitForTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		l, err := listener.New(client, listener.Config{Name: "balances", Stream: "account-7"}, ignoreEvent)
		require.NoError(t, err)
		deposit := func() int {
			response := httptest.NewRecorder()
			writeAndWait(t.Context(), response, client, l, eventstore.JSONEvent("deposited", nil))
			return response.Code
		}
		require.Equal(t, http.StatusAccepted, deposit(), "the listener does not run")
		runListener(t, l)
		require.Equal(t, http.StatusOK, deposit())
		last, err := client.LastEvent(t.Context(), "account-7")
		require.NoError(t, err)
		require.EqualValues(t, 1, last.Event.Number)
	})
}

// The claim of how-to/read-models.md: a handler that waits for another read model can still find it ahead.
func TestAnotherReadModelIsAheadInARebuild(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		write := func(stream, eventType string) {
			_, err := client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.JSONEvent(eventType, nil))
			require.NoError(t, err)
		}
		follow := func(name, stream string, handle listener.Handler) *listener.Listener {
			l, err := listener.New(client, listener.Config{Name: name, Stream: stream}, handle)
			require.NoError(t, err)
			runListener(t, l)
			return l
		}
		var user atomic.Value
		users := follow("users", "user-1", func(_ context.Context, e eventstore.ResolvedEvent) error {
			user.Store(e.Event.Type)
			return nil
		})
		seen := make(chan any, 1)
		copyUser := func(ctx context.Context, _ eventstore.ResolvedEvent) error {
			err := users.CatchUp(ctx)
			seen <- user.Load()
			return err
		}

		follow("posts-v1", "post-1", copyUser)
		write("user-1", "registered")
		write("post-1", "published")
		require.Equal(t, "registered", <-seen)
		write("user-1", "renamed")
		follow("posts-v2", "post-1", copyUser)
		require.Equal(t, "renamed", <-seen)
	})
}

// The claim of how-to/scale-a-read-model.md.
func TestAPanicInKeyEndsRun(t *testing.T) {
	for name, cfg := range map[string]listener.Config{"parallel": {Parallel: 2}, "partitions": {Partitions: 2}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
				placeOrders(t, client, 1)
				cfg.Name = "orders"
				cfg.Stream = "orders"
				cfg.Store = listener.StreamStore(client, "checkpoint-")
				cfg.Key = func(eventstore.ResolvedEvent) string { panic("undecodable") }
				l, err := listener.New(client, cfg, ignoreEvent)
				require.NoError(t, err)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				require.ErrorContains(t, listener.RunAll(ctx, l), "undecodable")
			})
		})
	}
}
