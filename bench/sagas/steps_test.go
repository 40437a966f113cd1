//go:build unix

package sagas

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// shop builds a saga that answers each order, and returns its listener and the function that runs it.
type shop func(b *testing.B, client *eventstore.Client, isCall bool) (*listener.Listener, func(context.Context) error)

func stocksOn(client *eventstore.Client) (*eventsrc.Stream[any], *eventsrc.View[any, int]) {
	stream := eventsrc.NewStream(eventsrc.On(client), "stock", events)
	return stream, stream.View(func(reserved int, _ typed.Event[any]) int { return reserved + 1 })
}

func declared(b *testing.B, client *eventstore.Client, isCall bool) (*listener.Listener, func(context.Context) error) {
	b.Helper()
	orders := ordersOn(client)
	stream, stocks := stocksOn(client)

	rule := saga.On(orders, stocks, func(c *saga.Step, e typed.Event[Placed]) {
		c.Update(stocks, e.Value.Item, func(int) []any { return []any{Reserved{e.StreamKey()}} })
	})
	if isCall {
		rule = saga.Call(orders, stream, time.Minute, func(_ context.Context, e typed.Event[Placed], _ string) (any, error) {
			return Reserved{e.StreamKey()}, nil
		})
	}

	s, err := saga.New(b.Context(), client, saga.Config{Name: "shop"}, rule)
	require.NoError(b, err)
	return s.Listeners()[0], s.Run
}

func handWritten(b *testing.B, client *eventstore.Client, isCall bool) (*listener.Listener, func(context.Context) error) {
	b.Helper()
	stream, stocks := stocksOn(client)

	cfg := listener.Config{
		Name:   "shop",
		Stream: eventstore.AllStreams,
		Where:  eventstore.Category("order"),
		Store:  listener.StreamStore(client, "checkpoint-"),
	}
	if isCall {
		cfg.Parallel = 16
	}

	l, err := listener.New(client, cfg, typed.Handler(events, func(ctx context.Context, e typed.Event[any]) (err error) {
		id := "reserve/" + uuid.NewSHA1(e.Event.ID, []byte(e.Event.Stream)).String()
		reserved := Reserved{e.StreamKey()}
		if isCall {
			_, err = stream.Call(ctx, e.StreamKey(), id, func(context.Context, string) (any, error) { return reserved, nil })
			return err
		}

		_, err = stocks.Update(ctx, e.Value.(Placed).Item, func(int) ([]any, error) { return []any{reserved}, nil }, eventsrc.Once(id))
		return err
	}))
	require.NoError(b, err)
	return l, l.Run
}

// BenchmarkSteps lets a declared saga and a hand-written one catch up on the same orders, in turns. It reports the median
// of the ratios of their rates, by the clock and by CPU time.
func BenchmarkSteps(b *testing.B) {
	const orders = 10_000
	cases := []struct {
		name   string
		items  int
		isCall bool
	}{
		{name: "one target", items: 1},
		{name: "new targets", items: orders},
		{name: "calls", items: orders, isCall: true},
	}

	for _, c := range cases {
		catchUp := func(b *testing.B, build shop) (wall, cpu float64) {
			b.Helper()
			client, disconnect := connect(b)
			defer disconnect()

			l, run := build(b, client, c.isCall)
			place(b, client, orders, func(i int) Placed { return Placed{Item: strconv.Itoa(i % c.items)} })

			startedAt, cpuBefore := time.Now(), cpuTime(b)
			defer start(b, run)()
			waitUntil(b, func() bool { return l.Status().Handled == orders })
			return time.Since(startedAt).Seconds(), (cpuTime(b) - cpuBefore).Seconds()
		}

		b.Run(c.name, func(b *testing.B) {
			var rates, byWall, byCPU []float64
			for b.Loop() {
				peerWall, peerCPU := catchUp(b, handWritten)
				wall, cpu := catchUp(b, declared)
				rates = append(rates, orders/wall)
				byWall = append(byWall, peerWall/wall)
				byCPU = append(byCPU, peerCPU/cpu)
			}

			b.ReportMetric(median(rates), "events/s")
			b.ReportMetric(median(byWall), "times-by-hand")
			b.ReportMetric(median(byCPU), "times-by-hand-cpu")
		})
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
