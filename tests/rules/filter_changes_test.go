package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
)

// The rule: a reader does not go on with a filter that may select events which an earlier filter has passed.

var (
	orders  = eventstore.Category("order")
	refunds = orders.Or("refund")
)

var filterChanges = map[string]struct {
	from, to eventstore.Filter
	isWider  bool
}{
	"the same":           {orders, orders, false},
	"another order":      {eventstore.StreamPrefix("order-", "x"), eventstore.StreamPrefix("x", "order-"), false},
	"fewer categories":   {refunds, orders, false},
	"a longer prefix":    {eventstore.StreamPrefix("or"), eventstore.StreamPrefix("order"), false},
	"prefix to category": {eventstore.StreamPrefix("order"), orders, false},
	"the first filter":   {eventstore.Filter{}, orders, false},
	"no system events":   {eventstore.ExcludeSystemEvents(), orders, false},
	"the same pattern":   {eventstore.StreamRegexp(`^order-|"ü] [a]`), eventstore.StreamRegexp(`^order-|"ü] [a]`), false},
	"more categories":    {orders, refunds, true},
	"a shorter prefix":   {eventstore.StreamPrefix("order"), eventstore.StreamPrefix("or"), true},
	"category to prefix": {orders, eventstore.StreamPrefix("order-"), true},
	"streams to types":   {eventstore.StreamPrefix("order", "p"), eventstore.EventTypePrefix("p"), true},
	"another pattern":    {eventstore.StreamRegexp("^order-"), eventstore.StreamRegexp("^order"), true},
}

func TestAListenerWithAnotherFilter(t *testing.T) {
	for row, change := range filterChanges {
		for _, w := range ways {
			cell(t, row, w.name, func(t *testing.T, c *eventstore.Client) {
				db := newDatabase()
				release := func(where, previous eventstore.Filter) ([]int64, error) {
					var got seen
					cfg := listener.Config{Name: name, Stream: eventstore.AllStreams, Where: where, PreviousWhere: previous}
					err := w.new(t, c, cfg, db, got.handle).Run(within(t, time.Minute))
					return got.numbers(), err
				}
				add(t, c, "order-1", 1)
				must(release(change.from, eventstore.Filter{}))
				add(t, c, "order-1", 1)

				got, err := release(change.to, eventstore.Filter{})
				if change.isWider {
					require.ErrorIs(t, err, eventstore.ErrArgument)
					require.ErrorContains(t, err, "PreviousWhere")
					require.Empty(t, got)
					got, err = release(change.to, change.from)
				}
				require.NoError(t, err)
				require.Equal(t, []int64{1}, got)
				require.Empty(t, must(release(change.to, eventstore.Filter{})), "the checkpoint has the new filter")
			})
		}
	}
}

func TestAListenerThatDropsItsFilter(t *testing.T) {
	for _, w := range ways {
		cell(t, "none", w.name, func(t *testing.T, c *eventstore.Client) {
			db, cfg := newDatabase(), listener.Config{Name: name, Stream: eventstore.AllStreams, Where: orders}
			add(t, c, "order-1", 1)
			require.NoError(t, w.new(t, c, cfg, db, ignore).Run(within(t, time.Minute)))
			cfg.Where = eventstore.Filter{}
			require.ErrorIs(t, w.new(t, c, cfg, db, ignore).Run(within(t, time.Minute)), eventstore.ErrArgument)
		})
	}
}

func TestAWorkerWithAnotherFilter(t *testing.T) {
	for row, change := range filterChanges {
		cell(t, row, "worker", func(t *testing.T, c *eventstore.Client) {
			join := func(where, previous eventstore.Filter) error {
				cfg := persistent.Config{Stream: "order-1", Group: "g", Where: where, PreviousWhere: previous}
				sub, err := persistent.CreateAndJoin(t.Context(), c, cfg, persistent.DefaultSettings())
				if err != nil {
					return err
				}
				return sub.Close()
			}
			require.NoError(t, join(change.from, eventstore.Filter{}))

			err := join(change.to, eventstore.Filter{})
			if change.isWider {
				require.ErrorIs(t, err, eventstore.ErrArgument)
				require.ErrorContains(t, err, "PreviousWhere")
				err = join(change.to, change.from)
			}
			require.NoError(t, err)
			require.NoError(t, join(change.from, eventstore.Filter{}), "a rollback")

			require.NoError(t, persistent.Delete(t.Context(), c, "order-1", "g"))
			require.NoError(t, join(eventstore.Category("fee"), eventstore.Filter{}), "a new group")
			require.ErrorIs(t, join(change.to, eventstore.Filter{}), eventstore.ErrArgument, "a filter of the deleted group")
		})
	}
}

// An old instance stands by while a release with a narrower filter has the lease, and that release is then removed.
func TestAnOldStandbyOutlastsANarrowerRelease(t *testing.T) {
	for _, w := range ways {
		if w.isTx {
			continue // their database has no leases
		}
		serverCell(t, "fewer categories", w.name, func(t *testing.T, srv *eventstoretest.Server) {
			pod := func(where eventstore.Filter) (stop func() error) {
				c := srv.Client(t, quiet)
				cfg := listener.Config{Name: name, Stream: eventstore.AllStreams, Where: where, Store: listener.StreamStore(c, "checkpoint-")}
				stop = start(t, w.new(t, c, cfg, nil, ignore).Run)
				add(t, c, "order-1", 1)
				time.Sleep(time.Minute)
				return stop
			}
			stopActive, stopStandby := pod(refunds), pod(refunds)
			stopNew := pod(orders)
			require.NoError(t, stopActive())
			time.Sleep(time.Minute)
			require.NoError(t, stopNew())
			time.Sleep(time.Minute)
			require.NoError(t, stopStandby())
		})
	}
}

func TestAWiderStandbyIsNotReady(t *testing.T) {
	serverCell(t, "more categories", "New", func(t *testing.T, srv *eventstoretest.Server) {
		pod := func(where eventstore.Filter) (*listener.Listener, func() error) {
			c := srv.Client(t, quiet)
			cfg := listener.Config{Name: name, Stream: eventstore.AllStreams, Where: where, Store: listener.StreamStore(c, "checkpoint-")}
			l := must(listener.New(c, cfg, ignore))
			add(t, c, "order-1", 1)
			stop := start(t, l.Run)
			time.Sleep(time.Minute)
			return l, stop
		}
		_, stopOld := pod(orders)
		wider, stopWider := pod(refunds)
		require.ErrorContains(t, wider.CatchUp(t.Context()), "PreviousWhere")

		require.NoError(t, stopOld())
		time.Sleep(time.Minute)
		require.Equal(t, "Config.Where, Config.Key or Config.Partitions does not fit the checkpoint", wider.Status().Problem)
		require.NoError(t, stopWider())
	})
}
