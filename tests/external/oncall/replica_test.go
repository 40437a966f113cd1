package oncall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/saga"
	"github.com/goeventstore/eventstore/typed"
)

type (
	paid     struct{ Cents int }
	credited struct{ Cents int }
	billed   struct{ Due time.Time }
)

var events = typed.NewRegistry[any](typed.JSON[paid]("paid"), typed.JSON[credited]("credited"), typed.JSON[billed]("billed"))

// These amounts cause trouble in the read model.
const (
	poison = -1 // it fails
	slow   = -2 // it takes five seconds
)

// replica is a process of the shop, with a read model, a hand-written and a declared saga, a worker, and aggregates with snapshots.
type replica struct {
	shop   *shop
	client *eventstore.Client
	orders *eventsrc.View[any, int]
	model  *listener.Listener
	stop   func() // in the order that the manual teaches
}

// start returns when the replica is ready. It then takes requests until it is stopped.
func (s *shop) start(model string) *replica {
	t := s.t
	s.started++
	instance := fmt.Sprint("pod-", s.started)
	telemetry, stopScraping := s.prometheus.addTarget(t, instance)
	r := &replica{shop: s}
	r.client = s.nodes.Client(t, eventstore.WithCredentials(user, password), eventstore.WithHooks(telemetry),
		eventstore.WithLogger(s.logger.With(slog.String("instance", instance))))
	r.orders = eventsrc.NewView(eventsrc.NewStream(eventsrc.On(r.client), "order", events), eventsrc.ViewConfig[any, int]{
		Evolve:    func(cents int, e typed.Event[any]) int { return cents + e.Value.(paid).Cents },
		Snapshots: eventsrc.SnapshotsOn(r.client), SnapshotEvery: 2,
	})
	listeners := r.newListeners(model)
	for _, l := range listeners {
		_, err := telemetry.ObserveListener(l)
		require.NoError(t, err)
	}
	billing := r.newBilling()
	_, err := telemetry.ObserveSaga(billing)
	require.NoError(t, err)
	worker, err := persistent.CreateAndJoin(t.Context(), r.client, persistent.Config{Stream: "fee-house", Group: "mailer"}, persistent.DefaultSettings())
	require.NoError(t, err)

	running, stopRunning := context.WithCancel(t.Context())
	serving, stopServing := context.WithCancel(running)
	var background, requests sync.WaitGroup
	background.Go(func() { s.recordError(listener.RunAll(running, listeners...)) })
	background.Go(func() { s.recordError(billing.Run(running)) })
	background.Go(func() { s.recordError(worker.Run(running, 4, r.mail)) })
	r.stop = sync.OnceFunc(func() {
		stopServing()
		requests.Wait()
		stopRunning()
		background.Wait()
		stopScraping()
		s.recordError(worker.Close())
		assert.NoError(t, r.client.Close())
	})
	t.Cleanup(r.stop)
	r.awaitReadiness()
	requests.Go(func() { r.serve(serving) })
	return r
}

func (r *replica) newListeners(model string) []*listener.Listener {
	cfg := listener.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Report: true, Partitions: r.shop.partitions}
	cfg.Name, cfg.OnFailure = model, r.shop.onFailure
	var err error
	r.model, err = listener.NewTx(r.client, cfg, r.shop.db, typed.TxHandler(events, project))
	require.NoError(r.shop.t, err)

	fees := eventsrc.NewStream(eventsrc.On(r.client), "fee", events)
	cfg = listener.Config{Stream: eventstore.AllStreams, Where: eventstore.Category("order"), Parallel: 4}
	cfg.Name, cfg.Store = "fees", listener.StreamStore(r.client, "checkpoint-")
	crediting, err := listener.New(r.client, cfg, typed.Handler(events, func(ctx context.Context, e typed.Event[any]) error {
		_, err := fees.Save(ctx, "house", fees.Insert(credited(e.Value.(paid))).With(eventsrc.Once(e.Event.ID.String())))
		return err
	}))
	require.NoError(r.shop.t, err)
	return []*listener.Listener{r.model, crediting}
}

// newBilling returns a saga that bills each payment with a call, and ends the bill at its deadline.
func (r *replica) newBilling() *saga.Saga {
	bills := eventsrc.NewStream(eventsrc.On(r.client), "bill", events)
	latest := bills.View(func(_ billed, e typed.Event[any]) billed { return e.Value.(billed) })

	s, err := saga.New(r.shop.t.Context(), r.client, saga.Config{Name: "billing"},
		saga.Call(r.orders, bills, time.Minute, func(ctx context.Context, _ typed.Event[paid], _ string) (any, error) {
			return billed{Due: time.Now().Add(time.Minute)}, pause.For(ctx, 300*time.Millisecond)
		}),
		saga.Deadline(latest, "due", func(b billed) time.Time { return b.Due }, func(billed, time.Time) []any {
			if r.shop.billsCannotEnd.Load() {
				panic("the bill cannot end")
			}
			return []any{billed{}}
		}),
	)
	require.NoError(r.shop.t, err)
	return s
}

// project is so slow that a rebuild takes minutes.
func project(ctx context.Context, _ tx, e typed.Event[any]) error {
	switch e.Value.(paid).Cents {
	case poison:
		return errors.New("the amount is negative")
	case slow:
		return pause.For(ctx, 5*time.Second)
	}
	return pause.For(ctx, 400*time.Millisecond)
}

func (r *replica) mail(ctx context.Context, m *persistent.Message) error {
	err := pause.For(ctx, 700*time.Millisecond)
	if err == nil {
		r.shop.mailed.Store(m.Event.Number, true)
	}
	return err
}

// awaitReadiness probes as Kubernetes does.
func (r *replica) awaitReadiness() {
	probe := listener.ReadyHandler(r.model)
	for range 200 {
		time.Sleep(5 * time.Second)
		reply := httptest.NewRecorder()
		probe.ServeHTTP(reply, httptest.NewRequestWithContext(r.shop.t.Context(), http.MethodGet, "/ready", nil))
		if reply.Code == http.StatusOK {
			return
		}
	}
	r.shop.t.Fatal("the replica has not become ready")
}

// serve takes a payment every few seconds, and waits for its row. Once ctx is done, it finishes the request that has begun.
func (r *replica) serve(ctx context.Context) {
	for pause.For(ctx, rand.N(8*time.Second)) == nil {
		request, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		after, err := r.orders.Update(request, fmt.Sprint(rand.N(20)), func(int) ([]any, error) { return []any{paid{100}}, nil })
		if err == nil {
			r.shop.payments.Add(1)
			err = eventsrc.WaitFor(request, r.model, after.Token())
		}
		r.shop.recordError(err)
		cancel()
	}
}
