//go:build unix

package sagas

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/saga"
)

func expiry(b *testing.B, client *eventstore.Client) *saga.Saga {
	b.Helper()
	s, err := saga.New(b.Context(), client, saga.Config{Name: "shop"}, saga.Deadline(ordersOn(client), "due", Order.due, Order.expire))
	require.NoError(b, err)
	return s
}

// BenchmarkOpenDeadlines reports how long the first build scans, and what each later start costs.
func BenchmarkOpenDeadlines(b *testing.B) {
	for _, open := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(open), func(b *testing.B) {
			client, disconnect := connectToProcess(b)
			defer disconnect()
			nextYear := time.Now().AddDate(1, 0, 0)
			place(b, client, open, func(i int) Placed { return Placed{Due: nextYear.Add(time.Duration(i) * time.Second)} })

			first := expiry(b, client)
			scannedAt := time.Now()
			stop := start(b, first.Run)
			require.NoError(b, first.WaitIdle(b.Context()))
			scan := time.Since(scannedAt)
			stop()

			var seconds, megabytes []float64
			for b.Loop() {
				heapBefore, cpuBefore := liveHeap(), cpuTime(b)
				s := expiry(b, client)
				stop := start(b, s.Run)
				waitUntil(b, func() bool { return s.Status().Open == open })

				seconds = append(seconds, (cpuTime(b) - cpuBefore).Seconds())
				megabytes = append(megabytes, float64(liveHeap()-heapBefore)/1e6)
				stop()
			}

			b.ReportMetric(scan.Seconds(), "s/scan")
			b.ReportMetric(median(seconds), "cpu-s/start")
			b.ReportMetric(median(megabytes), "MB")
		})
	}
}

// BenchmarkDueAtOnce reports the time from the instant of 10,000 deadlines to the last of their decisions.
func BenchmarkDueAtOnce(b *testing.B) {
	const count = 10_000
	decideAll := func(b *testing.B, replicas int) float64 {
		b.Helper()
		client, disconnect := connect(b)
		defer disconnect()

		var last *saga.Saga
		for range replicas {
			last = expiry(b, client)
			defer start(b, last.Run)()
		}

		due := time.Now().Add(8 * time.Second)
		place(b, client, count, func(int) Placed { return Placed{Due: due} })
		require.NoError(b, last.WaitIdle(b.Context()))
		require.Equal(b, count, last.Status().Open, "the machine was too slow to load the deadlines before their time")

		time.Sleep(time.Until(due))
		require.NoError(b, last.WaitIdle(b.Context()))

		decided, latest := 0, due
		for e, err := range client.ReadAll(b.Context(), eventstore.Start, eventstore.EventTypePrefix("expired")) {
			require.NoError(b, err)
			decided++
			latest = e.Event.Created
		}
		require.Equal(b, count, decided)
		return latest.Sub(due).Seconds()
	}

	for _, replicas := range []int{1, 2} {
		b.Run(fmt.Sprint(replicas, " replicas"), func(b *testing.B) {
			var seconds []float64
			for b.Loop() {
				seconds = append(seconds, decideAll(b, replicas))
			}
			b.ReportMetric(median(seconds), "s-late")
		})
	}
}
