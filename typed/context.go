package typed

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
)

// MetadataFromContext returns a copy of the registry whose EncodeContext takes metadata from its context. Packages
// eventsrc and atomicstore encode new events in this way. The events get, in this order:
//
//   - $causationId and $correlationId as with NewEvents.CausedBy, if the context is that of a handler of listener.New,
//     listener.NewTx or a persistent subscription, or comes from WithCause,
//   - the values of WithMetadata,
//   - what the functions in add put there, such as the method Inject of the plugin for OpenTelemetry. They must return
//     the same events in the same order, and change only the metadata.
//
// A later value replaces an earlier one with the same key. Call MetadataFromContext when the program starts: the contexts of
// handlers have their event only after the first call in the process. From then on, that costs two allocations for each call of
// a handler.
func (r *Registry[E]) MetadataFromContext(add ...func(context.Context, []eventstore.EventData) []eventstore.EventData) *Registry[E] {
	if slices.ContainsFunc(add, func(f addMetadata) bool { return f == nil }) {
		panic("typed: a function of MetadataFromContext is nil")
	}
	causation.Enable()
	changed := *r
	changed.usesContext, changed.add = true, slices.Concat(r.add, add)
	return &changed
}

type addMetadata = func(context.Context, []eventstore.EventData) []eventstore.EventData

// WithMetadata returns a context with a value for the metadata of new events, see Registry.MetadataFromContext. It encodes
// the value as JSON at once. If that fails, or if the value has personal fields, the append of the events returns an error.
//
// The keys atomicStoreRequest and eventsrcRequest hold the ids of requests. The append also fails if WithMetadata or a function
// of MetadataFromContext sets one of them.
func WithMetadata(ctx context.Context, key string, value any) context.Context {
	old, _ := ctx.Value(valuesKey{}).(contextValues)
	values := contextValues{byKey: make(map[string]json.RawMessage, len(old.byKey)+1), err: old.err}
	maps.Copy(values.byKey, old.byKey)
	var err error
	if values.byKey[key], err = encodeMetadata(value); err != nil {
		values.err = fmt.Errorf("encode %q of the metadata as JSON: %w", key, err)
	} else if err = checkNoRequestKey(key); err != nil {
		values.err = err
	}
	return context.WithValue(ctx, valuesKey{}, values)
}

// WithCause returns a context that names e as the cause of new events, see Registry.MetadataFromContext. It is for code
// that is not called for one event, such as a handler of batches or a loop over a subscription.
func WithCause(ctx context.Context, e eventstore.ResolvedEvent) context.Context {
	return causation.With(ctx, e)
}

type valuesKey struct{}

// contextValues are the values of WithMetadata. They do not change.
type contextValues struct {
	byKey map[string]json.RawMessage
	err   error
}

// checkNoRequestKey refuses the keys of request ids, because a later request with such an id would not be stored. Package
// json ignores the case of keys.
func checkNoRequestKey(key string) error {
	if strings.EqualFold(key, "atomicStoreRequest") || strings.EqualFold(key, "eventsrcRequest") {
		return fmt.Errorf("%w: the key %q of the metadata is for the ids of requests: use another key, or the option RequestID", eventstore.ErrArgument, key)
	}
	return nil
}

// addFromContext adds the metadata of the context to events that have none yet.
func (r *Registry[E]) addFromContext(ctx context.Context, events NewEvents) NewEvents {
	values, _ := ctx.Value(valuesKey{}).(contextValues)
	metadata := make(map[string]any, len(values.byKey)+2)
	if cause, ok := causation.Of(ctx); ok {
		metadata[KeyCausation], metadata[KeyCorrelation] = idsOfCause(cause)
	}
	for key, value := range values.byKey {
		metadata[key] = value
	}
	for i := range events {
		if values.err != nil {
			events[i] = events[i].WithError(invalid(values.err))
		} else if len(metadata) > 0 {
			events[i] = events[i].WithMetadata(metadata)
		}
	}
	if len(r.add) == 0 {
		return events
	}
	for _, add := range r.add {
		events = add(ctx, events)
	}
	for i := range events {
		added, err := metadataOf(events[i].Metadata)
		events[i] = events[i].WithError(invalid(err))
		for key := range added {
			events[i] = events[i].WithError(checkNoRequestKey(key))
		}
	}
	return events
}
