package eventstoreotel_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/messages"
)

// metrics returns the value of each series, the count of those that are histograms. A series is a name with attributes,
// without those of the server.
func (r *recorder) metrics(t *testing.T) map[string]int64 {
	t.Helper()
	var all metricdata.ResourceMetrics
	require.NoError(t, r.reader.Collect(t.Context(), &all))
	values := make(map[string]int64)
	put := func(name string, attrs attribute.Set, value int64) {
		var with []string
		for _, a := range attrs.ToSlice() {
			if !strings.HasPrefix(string(a.Key), "server.") {
				with = append(with, fmt.Sprintf("%s=%s", a.Key, a.Value.String()))
			}
		}
		slices.Sort(with)
		values[name+"{"+strings.Join(with, ",")+"}"] += value
	}
	for _, scope := range all.ScopeMetrics {
		for _, m := range scope.Metrics {
			require.NotEmpty(t, m.Description)
			require.NotEmpty(t, m.Unit)
			switch data := m.Data.(type) {
			case metricdata.Sum[int64]:
				for _, p := range data.DataPoints {
					put(m.Name, p.Attributes, p.Value)
				}
			case metricdata.Gauge[int64]:
				for _, p := range data.DataPoints {
					put(m.Name, p.Attributes, p.Value)
				}
			case metricdata.Gauge[float64]:
				for _, p := range data.DataPoints {
					put(m.Name, p.Attributes, int64(p.Value))
				}
			case metricdata.Histogram[float64]:
				for _, p := range data.DataPoints {
					put(m.Name, p.Attributes, int64(p.Count))
				}
			default:
				t.Errorf("metric %s has data of the type %T", m.Name, data)
			}
		}
	}
	return values
}

func TestMetrics(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		r := record()
		c := srv.Client(t, eventstore.WithHooks(r), eventstore.WithMaxAttempts(2))
		_, err := c.Append(t.Context(), "orders", eventstore.Any, some(1))
		require.NoError(t, err)
		first(srv, messages.WriteEvents, eventstoretest.Cut)
		_, err = c.Append(t.Context(), "orders", eventstore.Any, some(1))
		require.NoError(t, err)
		first(srv, messages.WriteEventsCompleted, eventstoretest.Duplicate)
		_, err = c.Append(t.Context(), "orders", eventstore.Any, some(1))
		require.NoError(t, err)
		time.Sleep(time.Minute) // virtual: heartbeats
		synctest.Wait()

		got := r.metrics(t)
		require.Positive(t, got["eventstoredb.client.heartbeat.duration{}"])
		delete(got, "eventstoredb.client.heartbeat.duration{}")
		require.Equal(t, map[string]int64{
			// Before the client repeats an append with Any, it proves with reads and an empty append that the events are absent.
			"db.client.operation.duration{db.operation.name=WriteEvents,db.system.name=eventstoredb}":              4,
			"db.client.operation.duration{db.operation.name=ReadStreamEventsBackward,db.system.name=eventstoredb}": 3,
			"eventstoredb.client.dial.duration{}":                                                   2,
			"eventstoredb.client.connection.opened{}":                                               2,
			"eventstoredb.client.connection.lost{error.type=connection_lost}":                       1,
			"eventstoredb.client.retries{db.operation.name=WriteEvents,error.type=connection_lost}": 1,
			"eventstoredb.client.late_frames{}":                                                     1,
		}, got)
	})
}

func TestObserve(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		r := record()
		c := srv.Client(t)
		registration, err := r.Observe(c, attribute.String("client", "billing"))
		require.NoError(t, err)
		first(srv, messages.Ping, eventstoretest.Cut)
		require.NoError(t, c.Ping(t.Context()))
		srv.Pause()
		pending := c.AppendAsync(t.Context(), "orders", eventstore.Any, some(1))
		synctest.Wait() // until the request is written
		stats := c.Stats()
		require.Equal(t, map[string]int64{
			"eventstoredb.client.connection.count{client=billing}":                 1,
			"eventstoredb.client.connection.reconnects{client=billing}":            1,
			"eventstoredb.client.operation.in_flight{client=billing}":              1,
			"eventstoredb.client.operation.queued{client=billing}":                 0,
			"eventstoredb.client.append.in_flight_size{client=billing}":            int64(len("happened" + "secret")),
			"eventstoredb.client.io{client=billing,network.io.direction=transmit}": stats.Sent,
			"eventstoredb.client.io{client=billing,network.io.direction=receive}":  stats.Received,
		}, r.metrics(t))
		srv.Resume()
		_, err = pending.Wait(t.Context())
		require.NoError(t, err)

		require.NoError(t, registration.Unregister())
		require.Empty(t, r.metrics(t))
	})
}

func TestObserveAddsUpClientsWithTheSameAttributes(t *testing.T) {
	r := record()
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	for range 2 {
		_, err := r.Observe(srv.Client(t))
		require.NoError(t, err)
	}
	require.EqualValues(t, 2, r.metrics(t)["eventstoredb.client.connection.count{}"])
}

func TestObserveWantsAClient(t *testing.T) {
	_, err := record().Observe(nil)
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

func TestObserveListener(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		r := record()
		c := srv.Client(t)
		_, err := c.Append(t.Context(), "orders", eventstore.Any, some(5))
		require.NoError(t, err)
		l, err := listener.New(c, listener.Config{Name: "sums", Stream: "orders"}, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 3 {
				return errors.New("broken")
			}
			return nil
		})
		require.NoError(t, err)
		registration, err := r.ObserveListener(l, attribute.String("app", "billing"))
		require.NoError(t, err)
		with := func(state string, others map[string]int64) map[string]int64 {
			all := make(map[string]int64)
			others["held.keys"], others["held.events"], others["progress"] = 0, 0, 0
			for _, s := range []string{"idle", "following", "retrying", "paused", "stopped", "waiting"} {
				all["eventstoredb.listener.state{app=billing,eventstoredb.listener.name=sums,eventstoredb.listener.state="+s+"}"] = 0
			}
			all["eventstoredb.listener.state{app=billing,eventstoredb.listener.name=sums,eventstoredb.listener.state="+state+"}"] = 1
			for name, value := range others {
				all["eventstoredb.listener."+name+"{app=billing,eventstoredb.listener.name=sums}"] = value
			}
			return all
		}
		require.Equal(t, with("idle", map[string]int64{"handled": 0, "failures": 0, "given_up": 0, "problem.duration": 0, "behind": 0}), r.metrics(t),
			"the lag is not known before Run")
		done := make(chan error, 1)
		go func() { done <- l.Run(t.Context()) }()
		time.Sleep(90 * time.Second)
		synctest.Wait()
		failures := l.Status().Failures
		require.Positive(t, failures)
		require.Equal(t, with("retrying", map[string]int64{
			"handled": 3, "failures": failures, "given_up": 0, "problem.duration": 90, "lag": 2, "behind": 90,
		}), r.metrics(t))
		l.Stop()
		require.NoError(t, <-done)
		require.NoError(t, registration.Unregister())
		require.Empty(t, r.metrics(t))
	})
}

func TestObserveListenerShowsHeldKeys(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		r := record()
		c := srv.Client(t)
		_, err := c.Append(t.Context(), "orders", eventstore.Any, some(5))
		require.NoError(t, err)
		var isFixed atomic.Bool
		cfg := listener.Config{Name: "sums", Stream: "orders", OnFailure: listener.RetryThenHold(1)}
		l, err := listener.New(c, cfg, func(_ context.Context, e eventstore.ResolvedEvent) error {
			if e.Event.Number == 3 && !isFixed.Load() {
				return errors.New("a text that may quote the event")
			}
			return nil
		})
		require.NoError(t, err)
		_, err = r.ObserveListener(l)
		require.NoError(t, err)
		done := make(chan error, 1)
		go func() { done <- l.Run(t.Context()) }()
		const name = "eventstoredb.listener.name=sums}"
		const keys, events = "eventstoredb.listener.held.keys{" + name, "eventstoredb.listener.held.events{" + name
		byKey := "eventstoredb.listener.held.by_key{eventstoredb.listener.key=orders," + name
		time.Sleep(10 * time.Second)
		require.Subset(t, r.metrics(t), map[string]int64{keys: 1, events: 2, byKey: 2})

		isFixed.Store(true)
		time.Sleep(2 * time.Minute)
		require.Subset(t, r.metrics(t), map[string]int64{keys: 0, events: 0, "eventstoredb.listener.progress{" + name: 1})
		require.NotContains(t, r.metrics(t), byKey)
		l.Stop()
		require.NoError(t, <-done)
	})
}

func TestObserveListenerWantsAListener(t *testing.T) {
	_, err := record().ObserveListener(nil)
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

// refusing answers reads, but each wait for the lease fails after some seconds. In between, its listener looks like a standby.
type refusing struct{ listener.Store }

func (refusing) Acquire(context.Context, string, string, time.Duration) (listener.Lease, error) {
	time.Sleep(5 * time.Second)
	return nil, errors.New("the database is read-only")
}

func TestOnlyAHealthyStandbyHasNoProblem(t *testing.T) {
	bubble(t, func(t *testing.T, srv *eventstoretest.Server) {
		r, c := record(), srv.Client(t)
		store := listener.StreamStore(c, "checkpoint-")
		for _, instance := range []struct {
			name  string
			store listener.Store
		}{{"active", store}, {"standby", store}, {"refused", refusing{store}}} {
			cfg := listener.Config{Name: "l", Stream: "orders", Store: instance.store}
			l, err := listener.New(c, cfg, func(context.Context, eventstore.ResolvedEvent) error { return nil })
			require.NoError(t, err)
			_, err = r.ObserveListener(l, attribute.String("instance", instance.name))
			require.NoError(t, err)
			done := make(chan error, 1)
			go func() { done <- l.Run(t.Context()) }()
			t.Cleanup(func() { require.NoError(t, <-done) })
			synctest.Wait()
		}
		time.Sleep(2 * time.Minute)
		const series = "eventstoredb.listener.problem.duration{eventstoredb.listener.name=l,instance=%s}"
		for range 30 {
			time.Sleep(time.Second)
			values := r.metrics(t)
			require.Contains(t, values, fmt.Sprintf(series, "standby"))
			require.Zero(t, values[fmt.Sprintf(series, "standby")])
			require.Greater(t, values[fmt.Sprintf(series, "refused")], int64(100))
		}
	})
}
