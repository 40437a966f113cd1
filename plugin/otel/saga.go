package eventstoreotel

import (
	"context"
	"errors"
	"fmt"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/embedded"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/sagalink"
	"github.com/goeventstore/eventstore/saga"
)

// ObserveSaga exports the numbers of a saga's open, overdue and failing deadlines on every collection until the
// registration's Unregister method is called. It also passes each of [saga.Saga.Listeners] to
// [Telemetry.ObserveListener]. Each value carries the name of its deadline or listener, and attrs.
func (t *Telemetry) ObserveSaga(s *saga.Saga, attrs ...attribute.KeyValue) (metric.Registration, error) {
	if s == nil {
		return nil, fmt.Errorf("observe a saga: %w: the saga is nil, pass the one that saga.New returned", eventstore.ErrArgument)
	}

	deadlines, err := t.observeDeadlines(s, attrs)
	if err != nil {
		return nil, fmt.Errorf("observe a saga: register the callback with the meter: %w", err)
	}

	all := &registrations{parts: []metric.Registration{deadlines}}
	for _, l := range s.Listeners() {
		r, err := t.ObserveListener(l, attrs...)
		if err != nil {
			return nil, errors.Join(err, all.Unregister())
		}
		all.parts = append(all.parts, r)
	}
	return all, nil
}

func (t *Telemetry) observeDeadlines(s *saga.Saga, attrs []attribute.KeyValue) (metric.Registration, error) {
	shared := metric.WithAttributeSet(attribute.NewSet(validAttributes(attrs)...))

	i := t.settings()
	return i.meter.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		for name, counts := range sagalink.DeadlinesOf(s) {
			named := metric.WithAttributes(deadlineKey.String(validText(name)))
			o.ObserveInt64(i.deadlinesOpen, int64(counts.Open), named, shared)
			o.ObserveInt64(i.deadlinesOverdue, int64(counts.Overdue), named, shared)
			o.ObserveInt64(i.deadlinesFailing, int64(counts.Failing), named, shared)
		}
		return nil
	}, i.deadlinesOpen, i.deadlinesOverdue, i.deadlinesFailing)
}

// registrations is a metric.Registration that consists of several others.
type registrations struct {
	embedded.Registration

	parts []metric.Registration
}

// Unregister implements metric.Registration.
func (r *registrations) Unregister() (err error) {
	for _, part := range r.parts {
		err = errors.Join(err, part.Unregister())
	}
	return err
}
