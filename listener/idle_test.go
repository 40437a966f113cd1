package listener_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

const statisticsStream = "$projections-$master"

// withStatistics runs a test on a server whose projections write a report after each event, as those up to 5.0 do.
func withStatistics(t *testing.T, test func(t *testing.T, c *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Projections())
		c := srv.Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))

		sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: eventstore.AllStreams, Where: eventstore.StreamRegexp(`^[^$]`)})
		require.NoError(t, err)
		var reporting sync.WaitGroup
		t.Cleanup(func() {
			reporting.Wait()
			require.NoError(t, sub.Close())
		})

		reporting.Go(func() { // until a call fails, as it does when the test ends
			for {
				_, err := sub.Recv(t.Context())
				if err != nil {
					return
				}

				time.Sleep(250 * time.Millisecond)
				_, err = c.AppendOne(t.Context(), statisticsStream, eventstore.Any, eventstore.EventData{Type: "$statistics-report"})
				if err != nil {
					return
				}
			}
		})
		test(t, c)
	})
}

// requireIdle gives the listeners five minutes, and then requires that nobody writes to the log for five more.
func requireIdle(t *testing.T, c *eventstore.Client) {
	t.Helper()
	time.Sleep(5 * time.Minute) // two partitions pass excluded events every two minutes
	last, err := c.LastEvent(t.Context(), eventstore.AllStreams, eventstore.RawLinks())
	require.NoError(t, err)

	time.Sleep(5 * time.Minute)
	written, err := backlog.Count(t.Context(), c, backlog.Query{Stream: eventstore.AllStreams, From: last.Checkpoint()})
	require.NoError(t, err)
	require.Zero(t, written.Events, "records that were written while the application was idle")
}

func TestAListenerOnAllDoesNotFeedItself(t *testing.T) {
	pickOrders := func(e eventstore.ResolvedEvent) bool { return e.Original().Stream == "order-1" }

	for name, c := range map[string]struct {
		cfg                           listener.Config
		isInStreams, hasFanout, fails bool
	}{
		"checkpoints": {isInStreams: true},
		"parallel":    {isInStreams: true, cfg: listener.Config{Parallel: 2}},
		"partitions":  {isInStreams: true, cfg: listener.Config{Partitions: 2}},
		"pick":        {isInStreams: true, cfg: listener.Config{Pick: pickOrders, Report: true}},
		"fan-out":     {isInStreams: true, hasFanout: true},
		"reports":     {cfg: listener.Config{Report: true}},
		"skipped":     {fails: true, cfg: listener.Config{OnFailure: listener.RetryThenSkip(1)}},
		"parked":      {fails: true, cfg: listener.Config{OnFailure: listener.RetryThenPark(1, "parked-audit")}},
		"held":        {fails: true, cfg: listener.Config{OnFailure: listener.RetryThenHold(1)}},
	} {
		for filter, where := range map[string]eventstore.Filter{
			"no filter": {}, "wide filter": eventstore.StreamRegexp("."), "names them": eventstore.StreamPrefix("order-", statisticsStream),
		} {
			t.Run(name+"/"+filter, func(t *testing.T) {
				withStatistics(t, func(t *testing.T, client *eventstore.Client) {
					cfg := c.cfg
					cfg.Name = "audit"
					cfg.Stream = eventstore.AllStreams
					cfg.Where = where
					if c.isInStreams {
						cfg.Store = listener.StreamStore(client, "checkpoint-")
						cfg.NoLease = true // its renewals would never end
					}
					if c.hasFanout {
						useFanout(t, client, &cfg)
					}

					var orders, reports atomic.Int64
					l, err := listener.New(client, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
						switch {
						case e.Event.Stream == statisticsStream:
							reports.Add(1)
						case pickOrders(e):
							orders.Add(1)
							return nil
						}

						isUnknown := e.Event.Stream == statisticsStream || e.Original().Stream == "order-2"
						if c.fails && isUnknown {
							return errors.New("unknown type")
						}
						return nil
					})
					require.NoError(t, err)
					stop := start(t, l)

					appendTo(t, client, "order-1", "placed")
					appendTo(t, client, "order-2", "placed")
					requireIdle(t, client)

					linkTo(t, client, "order-3", "0@"+statisticsStream)
					appendTo(t, client, "order-1", "paid")
					requireIdle(t, client)

					require.NoError(t, stop())
					require.EqualValues(t, 2, orders.Load())
					require.Zero(t, reports.Load())
				})
			})
		}
	}
}

func TestAListenerThatWritesNothingGetsStatisticsOnRequest(t *testing.T) {
	withStatistics(t, func(t *testing.T, c *eventstore.Client) {
		appendTo(t, c, "order-1", "placed")

		var got seen
		l, err := listener.New(c, listener.Config{Stream: eventstore.AllStreams, Where: eventstore.StreamPrefix(statisticsStream)}, got.handle)
		require.NoError(t, err)
		require.NoError(t, runFor(t, l, time.Minute))
		got.want(t, 0, 1)
	})
}

// Only the listener's own records are no reason for a save. The next run must not read the events of others again.
func TestAnIdleListenerSavesItsWayPastExcludedEvents(t *testing.T) {
	for name, parallel := range map[string]int{"in order": 0, "parallel": 2} {
		t.Run(name, func(t *testing.T) {
			withStatistics(t, func(t *testing.T, c *eventstore.Client) {
				store := listener.StreamStore(c, "checkpoint-")
				cfg := listener.Config{
					Name: "orders", Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Store: store, NoLease: true, Parallel: parallel,
				}
				l, err := listener.New(c, cfg, handleNothing)
				require.NoError(t, err)
				stop := start(t, l)
				appendTo(t, c, "order-1", "placed")
				requireIdle(t, c)

				for range 100 { // more than one step of the search reads
					appendTo(t, c, statisticsStream, "$statistics-report")
				}
				appendTo(t, c, "$other", "noted")
				excluded, err := c.LastEvent(t.Context(), eventstore.AllStreams)
				require.NoError(t, err)
				requireIdle(t, c)

				saved, err := store.Load(t.Context(), cfg.Name)
				require.NoError(t, err)
				order, _ := saved.Compare(excluded.Checkpoint())
				require.GreaterOrEqual(t, order, 0, "%v is before %v", saved, excluded.Checkpoint())
				require.NoError(t, stop())
			})
		})
	}
}
