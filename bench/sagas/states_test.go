//go:build unix

package sagas

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// cart is a state with many lines.
type cart struct {
	due   time.Time
	lines map[int]Reserved
}

func (c cart) dueAt() time.Time { return c.due }

// cartsOn returns a view whose states get all their lines with the first event.
func cartsOn(client *eventstore.Client, category string, lines int) *eventsrc.View[any, cart] {
	return eventsrc.NewStream(eventsrc.On(client), category, events).View(func(c cart, e typed.Event[any]) cart {
		if c.lines == nil {
			c.lines = make(map[int]Reserved, lines)
			for i := range lines {
				c.lines[i] = Reserved{}
			}
		}

		placed, _ := e.Value.(Placed)
		c.due = placed.Due
		return c
	})
}

// reaction answers each order with one decision on a cart, and returns the function that runs it.
type reaction func(b *testing.B, client *eventstore.Client, lines int, decide func() []any) func(context.Context) error

func declaredStep(b *testing.B, client *eventstore.Client, lines int, decide func() []any) func(context.Context) error {
	b.Helper()
	carts := cartsOn(client, "cart", lines)

	return runnerOf(b, client, saga.On(ordersOn(client), carts, func(c *saga.Step, _ typed.Event[Placed]) {
		c.Update(carts, "7", func(cart) []any { return decide() })
	}))
}

func stepByHand(b *testing.B, client *eventstore.Client, lines int, decide func() []any) func(context.Context) error {
	b.Helper()
	carts := cartsOn(client, "cart", lines)

	return followOrders(b, client, 1, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		_, err := carts.Update(ctx, "7", func(cart) ([]any, error) { return decide(), nil }, eventsrc.Once(e.Event.ID.String()))
		return err
	})
}

func declaredDeadline(b *testing.B, client *eventstore.Client, lines int, decide func() []any) func(context.Context) error {
	b.Helper()
	carts := cartsOn(client, "order", lines)

	return runnerOf(b, client, saga.Deadline(carts, "due", cart.dueAt, func(cart, time.Time) []any { return decide() }))
}

// deadlineByHand needs no timer, because each time has passed. It relies on the decision to clear the time.
func deadlineByHand(b *testing.B, client *eventstore.Client, lines int, decide func() []any) func(context.Context) error {
	b.Helper()
	carts := cartsOn(client, "order", lines)

	return followOrders(b, client, 32, func(ctx context.Context, e eventstore.ResolvedEvent) error {
		now, err := carts.Get(ctx, e.StreamKey())
		if err != nil || now.Value.due.IsZero() {
			return err
		}

		_, err = carts.Update(ctx, e.StreamKey(), func(c cart) ([]any, error) {
			if c.due.IsZero() {
				return nil, nil
			}
			return decide(), nil
		})
		return err
	})
}

func runnerOf(b *testing.B, client *eventstore.Client, rule saga.Rule) func(context.Context) error {
	b.Helper()
	s, err := saga.New(b.Context(), client, saga.Config{Name: "shop"}, rule)
	require.NoError(b, err)
	return s.Run
}

func followOrders(
	b *testing.B, client *eventstore.Client, parallel int, handle func(context.Context, eventstore.ResolvedEvent) error,
) func(context.Context) error {
	b.Helper()
	l, err := listener.New(client, listener.Config{
		Name:     "shop",
		Stream:   eventstore.AllStreams,
		Where:    eventstore.Category("order"),
		Store:    listener.StreamStore(client, "checkpoint-"),
		Parallel: parallel,
	}, handle)
	require.NoError(b, err)
	return l.Run
}

// BenchmarkLargeStates lets a step and a deadline decide on states with a map, in turns with a listener by hand. It
// reports the median of the ratios of their rates by CPU time.
func BenchmarkLargeStates(b *testing.B) {
	const orders = 100
	cases := []struct {
		name             string
		declared, byHand reaction
	}{
		{"step", declaredStep, stepByHand},
		{"deadline", declaredDeadline, deadlineByHand},
	}

	decideAll := func(b *testing.B, build reaction, lines int) (cpuSeconds float64) {
		b.Helper()
		client, disconnect := connect(b)
		defer disconnect()

		var decisions atomic.Int64
		run := build(b, client, lines, func() []any {
			decisions.Add(1)
			return []any{Expired{}}
		})
		place(b, client, orders, func(int) Placed { return Placed{Due: time.Now()} })

		before := cpuTime(b)
		stop := start(b, run)
		waitUntil(b, func() bool { return decisions.Load() >= orders })
		time.Sleep(500 * time.Millisecond) // for the work after the last decisions
		stop()
		return (cpuTime(b) - before).Seconds()
	}

	for _, c := range cases {
		for _, lines := range []int{10, 5000} {
			b.Run(fmt.Sprintf("%s-%d", c.name, lines), func(b *testing.B) {
				var times, ratios []float64
				for b.Loop() {
					peer, cpu := decideAll(b, c.byHand, lines), decideAll(b, c.declared, lines)
					times = append(times, 1e6*cpu/orders)
					ratios = append(ratios, peer/cpu)
				}

				b.ReportMetric(median(times), "cpu-µs/decision")
				b.ReportMetric(median(ratios), "times-by-hand-cpu")
			})
		}
	}
}
