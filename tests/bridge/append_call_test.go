package bridge_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
)

func TestAppendsStayBelowTheLimitOfAProxy(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		c := behind(t, w.proxy(t, grpcproxy.Strict), es.WithMaxAttempts(1))
		var writers sync.WaitGroup
		for n := range 4 {
			writers.Go(func() {
				var all []*es.PendingWrite
				for range 15 {
					all = append(all, c.AppendAsync(t.Context(), fmt.Sprint("s", n), es.Any, events(1, 100_000)))
				}
				for i, pending := range all {
					result, err := pending.Wait(t.Context())
					if assert.NoError(t, err) {
						assert.EqualValues(t, i, result.Last)
					}
				}
			})
		}
		_, err := c.Append(t.Context(), "large", es.Any, events(20, 100_000))
		writers.Wait()
		require.ErrorIs(t, err, es.ErrTooLarge)
		require.False(t, es.MaybeApplied(err))
		require.Zero(t, c.Stats().Reconnects)
	})
}

func TestAppendsAdaptToALowLimitOfAProxy(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		c := behind(t, w.proxy(t, grpcproxy.Limits{Body: 64 << 10}))
		for i := range 20 {
			result, err := c.Append(t.Context(), "a", es.Any, events(1, 10_000))
			require.NoError(t, err)
			require.EqualValues(t, i, result.Last)
		}
		var all []*es.PendingWrite
		for range 40 {
			all = append(all, c.AppendAsync(t.Context(), "b", es.Any, events(1, 10_000)))
		}
		for i, pending := range all {
			result, err := pending.Wait(t.Context())
			require.NoError(t, err)
			require.EqualValues(t, i, result.Last)
		}
	})
}

func TestNoCallOutlivesItsWork(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		require.Empty(t, p.Calls())
		ages := make(map[*grpcproxy.Call]int)
		for range 60 {
			write(t, c, "a", 1)
			for _, call := range openCalls(p, callBatch) {
				ages[call]++
				require.LessOrEqual(t, ages[call], 5, "seconds")
			}
			time.Sleep(time.Second)
		}
		require.Less(t, len(ages), 20, "appends share calls")
		time.Sleep(5 * time.Second)
		synctest.Wait()
		require.Empty(t, p.Calls())
	})
}

func TestAnAppendWithoutAReplyIsStoredOnce(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*grpcproxy.Call){
		"request lost": (*grpcproxy.Call).Silence,
		"reply lost":   (*grpcproxy.Call).DropReplies,
		"reset": func(c *grpcproxy.Call) {
			c.DropReplies()
			time.AfterFunc(time.Second, func() { c.End(http.StatusBadGateway) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			onServers(t, func(t *testing.T, w *world) {
				p := w.proxy(t, grpcproxy.Limits{})
				c, once := behind(t, p), behind(t, p, es.WithMaxAttempts(1))
				write(t, c, "a", 1)
				write(t, once, "b", 1)
				for _, call := range openCalls(p, callBatch) {
					fault(call)
				}
				var all []*es.PendingWrite
				for range 10 {
					all = append(all, c.AppendAsync(t.Context(), "a", es.Any, events(1, 100_000)))
				}
				_, err := once.Append(t.Context(), "b", es.Any, events(1, 1))
				require.True(t, es.MaybeApplied(err), err)
				for i, pending := range all {
					result, err := pending.Wait(within(t, time.Minute))
					require.NoError(t, err)
					require.EqualValues(t, i+1, result.Last)
				}
				require.Len(t, collect(t, w.tcp.ReadStream(t.Context(), "a", es.Start)), 11)
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}
