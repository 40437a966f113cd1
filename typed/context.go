package typed

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/causation"
	"github.com/goeventstore/eventstore/internal/base/jsonmember"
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
	values := contextValues{members: slices.Clone(old.members)}

	encoded, err := encodeMetadata(key, value)
	values.members.Set(key, encoded)
	values.err = cmp.Or(err, checkNoRequestKey(key), old.err)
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
	members jsonmember.Object
	err     error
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
	members := []jsonmember.Member(values.members)
	if cause, ok := causation.Of(ctx); ok {
		id, correlation := idsOfCause(cause)
		members = slices.Concat([]jsonmember.Member{id, correlation}, members)
	}

	if values.err != nil {
		events.fail(values.err)
	} else if len(members) > 0 {
		events.set(members...)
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
		for _, m := range added {
			events[i] = events[i].WithError(checkNoRequestKey(m.Key))
		}
	}
	return events
}
