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

// MetadataFromContext returns a copy of the registry whose [Registry.EncodeContext] takes metadata from the context.
// Packages eventsrc and atomicstore encode all new events with that method. The metadata comes from these sources, and
// a later one overrides an earlier one that sets the same key:
//
//   - $causationId and $correlationId, as with [NewEvents.CausedBy], if the context comes from [WithCause] or was
//     passed to a handler by listener.New, listener.NewTx or a persistent subscription.
//   - The values set by [WithMetadata].
//   - The functions in add, such as the OpenTelemetry plugin's Inject method. They must return the same events in the
//     same order, and may change only the metadata.
//
// [NewEvents.With] and [NewEvents.CausedBy] override them all. The key eventsrcTime is left out, as with
// NewEvents.With.
//
// Call MetadataFromContext at startup, because handler contexts carry their event only after the first call in the
// process. From then on, each handler call costs two more allocations.
func (r *Registry[E]) MetadataFromContext(add ...func(context.Context, []eventstore.EventData) []eventstore.EventData) *Registry[E] {
	if slices.ContainsFunc(add, func(f addMetadata) bool { return f == nil }) {
		panic("typed: a function passed to MetadataFromContext is nil")
	}

	causation.Enable()
	changed := *r
	changed.usesContext = true
	changed.add = slices.Concat(r.add, add)
	return &changed
}

type addMetadata = func(context.Context, []eventstore.EventData) []eventstore.EventData

// WithMetadata returns a context that adds a value to the metadata of new events; see [Registry.MetadataFromContext].
// The value is encoded as JSON immediately. If that fails, or if the value has personal fields, the error is reported
// when the events are appended.
//
// The keys atomicStoreRequest and eventsrcRequest are reserved for request IDs. The append also fails if WithMetadata
// or a function passed to MetadataFromContext sets one of them.
func WithMetadata(ctx context.Context, key string, value any) context.Context {
	old, _ := ctx.Value(valuesKey{}).(contextValues)
	values := contextValues{byKey: make(map[string]json.RawMessage, len(old.byKey)+1), err: old.err}
	maps.Copy(values.byKey, old.byKey)

	encoded, err := encodeMetadata(value)
	values.byKey[key] = encoded
	if err != nil {
		values.err = fmt.Errorf("encode metadata value %q as JSON: %w", key, err)
	} else if err = checkNoRequestKey(key); err != nil {
		values.err = err
	}
	return context.WithValue(ctx, valuesKey{}, values)
}

// WithCause returns a context that records e as the cause of new events; see [Registry.MetadataFromContext]. Use it in
// code that is not called once per event, such as a batch handler or a loop over a subscription.
func WithCause(ctx context.Context, e eventstore.ResolvedEvent) context.Context {
	return causation.With(ctx, e)
}

type valuesKey struct{}

// contextValues holds the metadata that WithMetadata has put into a context. It is immutable.
type contextValues struct {
	byKey map[string]json.RawMessage
	err   error
}

// checkNoRequestKey rejects the metadata keys that are reserved for request IDs. A stray ID there could make a new
// request look like a duplicate, and its events would not be stored.
func checkNoRequestKey(key string) error {
	// Ignore case, as encoding/json does when it decodes these keys.
	if strings.EqualFold(key, "atomicStoreRequest") || strings.EqualFold(key, "eventsrcRequest") {
		return fmt.Errorf("%w: metadata key %q is reserved for request IDs: use another key, or the RequestID option",
			eventstore.ErrArgument, key)
	}
	return nil
}

// addFromContext adds the metadata from ctx to new events, which must not have any metadata yet.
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
