package typed

import (
	"context"
	"errors"
	"iter"
	"strings"

	"github.com/goeventstore/eventstore"
)

// Event is an event with its data as a Go value.
type Event[E any] struct {
	eventstore.ResolvedEvent
	Value E
	// Erased says that personal data are missing in Value, because the key of the person was erased.
	Erased bool
	// Err says why the event has no Value. It is nil, except for events of a registry with Keep.
	Err error
}

// Events decodes the events of a read, a subscription or a fan-out consumer. It ends after the first error.
//
//	for e, err := range typed.Events(accountEvents, client.ReadStream(ctx, "account-7", eventstore.Start)) { ... }
//
// It skips links whose event was deleted. It also skips events whose types begin with $, such as those of the server,
// unless the type is registered.
func Events[E any](r *Registry[E], events iter.Seq2[eventstore.ResolvedEvent, error]) iter.Seq2[Event[E], error] {
	return func(yield func(Event[E], error) bool) {
		for e, err := range events {
			if err != nil {
				yield(Event[E]{ResolvedEvent: e}, err)
				return
			}
			event, wanted, err := r.receive(r.keyring(), e)
			if (wanted || err != nil) && !yield(event, err) || err != nil {
				return
			}
		}
	}
}

// Handler returns a handler for listener.New or for RunEvents of a persistent subscription. It skips the same events as
// Events. If an event cannot be decoded, the handler fails. Then the policy of the listener decides, or the group
// delivers the message again. If the registry has keys, the context of handle is one of TrackKeys.
func Handler[E any](r *Registry[E], handle func(ctx context.Context, e Event[E]) error) func(context.Context, eventstore.ResolvedEvent) error {
	return func(ctx context.Context, e eventstore.ResolvedEvent) error {
		ctx = r.tracked(ctx)
		event, wanted, err := r.receive(r.keyringFor(ctx), e)
		if !wanted || err != nil {
			return err
		}
		return handle(ctx, event)
	}
}

// BatchHandler is Handler for listener.NewBatch. It does not call handle for a batch whose events are all skipped.
func BatchHandler[E any](r *Registry[E], handle func(ctx context.Context, batch []Event[E]) error) func(context.Context, []eventstore.ResolvedEvent) error {
	return func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
		ctx = r.tracked(ctx)
		events := make([]Event[E], 0, len(batch))
		for _, e := range batch {
			event, wanted, err := r.receive(r.keyringFor(ctx), e)
			if err != nil {
				return err
			}
			if wanted {
				events = append(events, event)
			}
		}
		if len(events) == 0 {
			return nil
		}
		return handle(ctx, events)
	}
}

// TxHandler is Handler for listener.NewTx. Tx is the transaction of the store.
func TxHandler[Tx, E any](r *Registry[E], handle func(ctx context.Context, tx Tx, e Event[E]) error) func(context.Context, Tx, eventstore.ResolvedEvent) error {
	return func(ctx context.Context, tx Tx, e eventstore.ResolvedEvent) error {
		ctx = r.tracked(ctx)
		event, wanted, err := r.receive(r.keyringFor(ctx), e)
		if !wanted || err != nil {
			return err
		}
		return handle(ctx, tx, event)
	}
}

// otherEvents says what happens to events that cannot be decoded.
type otherEvents int

const (
	fail otherEvents = iota
	skip
	keep
)

// Skip returns a copy of the registry that skips the events that it cannot decode. It calls notice for each of them.
// notice may be nil.
func (r *Registry[E]) Skip(notice func(e eventstore.ResolvedEvent, err error)) *Registry[E] {
	changed := *r
	changed.other, changed.notice = skip, notice
	return &changed
}

// Keep returns a copy of the registry that also returns the events that it cannot decode. These have no Value, and
// Event.Err says why.
func (r *Registry[E]) Keep() *Registry[E] {
	changed := *r
	changed.other = keep
	return &changed
}

// receive decodes an event. wanted is false for an event that the program does not get.
func (r *Registry[E]) receive(keys keyring, e eventstore.ResolvedEvent) (event Event[E], wanted bool, err error) {
	event, err = r.decode(keys, e)
	switch {
	case err == nil:
		return event, true, nil
	case errors.As(err, new(*KeysError)):
		return event, false, err
	case errors.Is(err, errNoTarget), errors.Is(err, ErrUnknownType) && strings.HasPrefix(e.Event.Type, "$"):
		return event, false, nil
	case r.other == keep:
		event.Err = err
		return event, true, nil
	case r.other == skip:
		if r.notice != nil {
			r.notice(e, err)
		}
		return event, false, nil
	}
	return event, false, err
}
