package eventstoreotel_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

// opened sets the time at which a lot ends. Its decision fails if it is broken, and otherwise hangs until the test ends.
type opened struct {
	Ends     time.Time
	IsBroken bool
}

// viewed is an event that no rule picks.
type viewed struct{}

// runSale runs a replica of a saga with a step, a call and a deadline until the test ends.
func runSale(t *testing.T, srv *eventstoretest.Server) (*saga.Saga, *eventsrc.Stream[any]) {
	t.Helper()
	c := srv.Client(t, eventstore.WithLogger(slog.New(slog.DiscardHandler)))
	events := typed.NewRegistry[any](typed.JSON[opened]("opened"), typed.JSON[viewed]("viewed"))
	lots := eventsrc.NewStream(eventsrc.On(c), "lot", events)
	latest := lots.View(func(_ opened, e typed.Event[any]) opened {
		l, _ := e.Value.(opened)
		return l
	})
	mails := eventsrc.NewStream(eventsrc.On(c), "mail", events)

	s, err := saga.New(t.Context(), c, saga.Config{Name: "sale"},
		saga.On(mails, lots, func(*saga.Step, typed.Event[opened]) {}),
		saga.Call(lots, mails, time.Second, func(context.Context, typed.Event[opened], string) (any, error) { return opened{}, nil }),
		saga.Deadline(latest, "due", func(l opened) time.Time { return l.Ends }, func(l opened, _ time.Time) []any {
			if l.IsBroken {
				panic("cannot close")
			}
			<-t.Context().Done()
			return nil
		}),
	)
	require.NoError(t, err)

	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, s.Run(t.Context())) })
	t.Cleanup(running.Wait)
	return s, lots
}

func TestObserveSaga(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		s, lots := runSale(t, srv)
		r := record()
		registration, err := r.ObserveSaga(s, attribute.String("tenant", "a"))
		require.NoError(t, err)

		soon := time.Now().Add(time.Second)
		for key, e := range map[string]opened{"1": {Ends: soon.Add(time.Hour)}, "2": {Ends: soon}, "3": {Ends: soon, IsBroken: true}} {
			_, err := lots.Save(t.Context(), key, lots.Insert(e))
			require.NoError(t, err)
		}
		time.Sleep(3 * time.Second)

		require.Subset(t, r.metrics(t), map[string]int64{
			"eventstoredb.deadline.open{eventstoredb.deadline.name=sale/lot/due,tenant=a}":    3,
			"eventstoredb.deadline.overdue{eventstoredb.deadline.name=sale/lot/due,tenant=a}": 2,
			"eventstoredb.deadline.failing{eventstoredb.deadline.name=sale/lot/due,tenant=a}": 1,
			"eventstoredb.listener.handled{eventstoredb.listener.name=sale,tenant=a}":         3,
			"eventstoredb.listener.handled{eventstoredb.listener.name=sale/to-mail,tenant=a}": 3,
		})

		require.NoError(t, registration.Unregister())
		require.Empty(t, r.metrics(t))
	})
}

func TestTheListenersOfAHealthySagaShowNoProblemInAnyReplica(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		active, lots := runSale(t, srv)
		time.Sleep(time.Second)
		standby, _ := runSale(t, srv)
		recorders := []*recorder{record(), record()}
		for i, s := range []*saga.Saga{active, standby} {
			_, err := recorders[i].ObserveSaga(s)
			require.NoError(t, err)
		}

		_, err := lots.Save(t.Context(), "1", lots.Insert(opened{}))
		require.NoError(t, err)
		for range 8 {
			_, err := lots.Save(t.Context(), "1", lots.Insert(viewed{}))
			require.NoError(t, err)
			time.Sleep(15 * time.Second)
			for _, r := range recorders {
				got := r.metrics(t)
				for _, name := range []string{"sale", "sale/to-mail"} {
					of := "{eventstoredb.listener.name=" + name + "}"
					require.Subset(t, got, map[string]int64{
						"eventstoredb.listener.problem.duration" + of: 0,
						"eventstoredb.listener.behind" + of:           0,
						"eventstoredb.listener.failures" + of:         0,
					})
				}
			}
		}
	})
}

func TestObserveSagaRefusesNil(t *testing.T) {
	_, err := record().ObserveSaga(nil)
	require.ErrorIs(t, err, eventstore.ErrArgument)
}
