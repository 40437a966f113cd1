package listener_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

func TestAStuckKeyRepeatsTheOthersOncePerReplicaAndOnceAtItsEnd(t *testing.T) {
	for replicas := 1; replicas <= 3; replicas++ {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
				store := func(stream, eventType string) {
					_, err := client.AppendOne(t.Context(), stream, eventstore.Any, eventstore.EventData{Type: eventType})
					require.NoError(t, err)
				}
				store("order-first", "placed")
				store("order-stuck", "placed")
				store("order-good", "placed")

				var isFixed atomic.Bool
				var mu sync.Mutex
				var row string
				calls := map[string]int{}
				handle := func(_ context.Context, e eventstore.ResolvedEvent) error {
					if e.Event.Stream == "order-stuck" && !isFixed.Load() {
						return errors.New("a bug")
					}
					if e.Event.Stream == "order-good" {
						mu.Lock()
						defer mu.Unlock()
						row = e.Event.Type
						calls[row]++
					}
					return nil
				}

				ctx, stop := context.WithCancel(t.Context())
				var running sync.WaitGroup
				defer running.Wait()
				defer stop()
				cfg := listener.Config{
					Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order"),
					Store: listener.StreamStore(client, "checkpoint-"), Parallel: 4,
				}
				var last *listener.Listener
				for range replicas {
					l, err := listener.New(client, cfg, handle)
					require.NoError(t, err)
					running.Go(func() { assert.NoError(t, l.Run(ctx)) })
					last = l
				}

				time.Sleep(10 * time.Minute)
				store("order-good", "shipped")
				time.Sleep(10 * time.Minute)
				isFixed.Store(true)
				limited, cancel := context.WithTimeout(ctx, 5*time.Minute)
				defer cancel()
				require.NoError(t, last.CatchUp(limited))

				mu.Lock()
				defer mu.Unlock()
				require.Equal(t, "shipped", row)
				require.LessOrEqual(t, calls["placed"], replicas+1)
				require.LessOrEqual(t, calls["shipped"], replicas+1)
			})
		})
	}
}
