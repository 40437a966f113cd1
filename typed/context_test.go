package typed_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/listener/boltstore"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/typed"
)

// adding returns a function for MetadataFromContext.
func adding(key, value string) func(context.Context, []eventstore.EventData) []eventstore.EventData {
	return func(_ context.Context, events []eventstore.EventData) []eventstore.EventData {
		return typed.NewEvents(events).With(key, value)
	}
}

func TestMetadataFromContext(t *testing.T) {
	outer := typed.WithMetadata(t.Context(), "user", "ann")
	ctx := typed.WithMetadata(typed.WithMetadata(outer, "user", "bob"), "try", 2)
	r := accountEvents.MetadataFromContext(adding("trace", "t"))
	for _, e := range r.EncodeContext(ctx, opened{}, deposited{}) {
		require.NoError(t, e.Err())
		require.JSONEq(t, `{"user":"bob","try":2,"trace":"t"}`, string(e.Metadata))
	}
	require.JSONEq(t, `{"user":"ann","trace":"mine"}`, string(r.EncodeContext(outer, opened{}).With("trace", "mine")[0].Metadata))
	require.Empty(t, accountEvents.EncodeContext(ctx, opened{})[0].Metadata, "this registry does not have the setting")
	require.Empty(t, accountEvents.MetadataFromContext().EncodeContext(t.Context(), opened{})[0].Metadata)
	require.ErrorContains(t, r.EncodeContext(typed.WithMetadata(ctx, "f", t.Log), opened{})[0].Err(), `encode metadata value "f"`)
}

func TestTheContextCannotSetPersonalData(t *testing.T) {
	ctx := typed.WithMetadata(typed.WithMetadata(t.Context(), "cards", []any{card}), "user", "7")
	e := accountEvents.MetadataFromContext().EncodeContext(ctx, opened{})[0]
	require.ErrorContains(t, e.Err(), "field Card.Holder contains personal data")
	require.Empty(t, e.Metadata)
}

func TestTheContextCannotSetARequestID(t *testing.T) {
	for _, key := range []string{"atomicStoreRequest", "eventsrcRequest", "EVENTSRCREQUEST"} {
		events := accountEvents.MetadataFromContext().EncodeContext(typed.WithMetadata(t.Context(), key, "1"), opened{})
		require.ErrorIs(t, events[0].Err(), eventstore.ErrArgument)
		events = accountEvents.MetadataFromContext(adding(key, "1")).EncodeContext(t.Context(), opened{})
		require.ErrorIs(t, events[0].Err(), eventstore.ErrArgument)
	}
}

func TestTheEventOfAHandlerIsTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t)
		r := accountEvents.MetadataFromContext()
		cause := r.Encode(opened{}).With(typed.KeyCorrelation, "chain").With("eventsrcRequest", "1")
		_, err := c.Append(t.Context(), "s", eventstore.NoStream, cause)
		require.NoError(t, err)
		check := func(run func(context.Context, listener.Handler) error) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var got []byte
			require.NoError(t, run(ctx, func(ctx context.Context, _ eventstore.ResolvedEvent) error {
				got = r.EncodeContext(ctx, deposited{})[0].Metadata
				cancel()
				return nil
			}))
			require.JSONEq(t, fmt.Sprintf(`{"$causationId":%q,"$correlationId":"chain"}`, cause[0].ID), string(got))
		}
		check(func(ctx context.Context, h listener.Handler) error {
			l, err := listener.New(c, listener.Config{Stream: "s"}, h)
			require.NoError(t, err)
			return l.Run(ctx)
		})
		check(func(ctx context.Context, h listener.Handler) error {
			l, err := listener.NewBatch(c, listener.Config{Stream: "s"}, func(ctx context.Context, batch []eventstore.ResolvedEvent) error {
				return h(typed.WithCause(ctx, batch[0]), batch[0])
			})
			require.NoError(t, err)
			return l.Run(ctx)
		})
		check(func(ctx context.Context, h listener.Handler) error {
			db, err := bbolt.Open(filepath.Join(t.TempDir(), "results"), 0o600, &bbolt.Options{NoSync: true})
			require.NoError(t, err)
			defer func() { require.NoError(t, db.Close()) }()
			store, err := boltstore.New(db, "checkpoints")
			require.NoError(t, err)
			l, err := listener.NewTx(c, listener.Config{Stream: "s"}, store,
				func(ctx context.Context, _ *bbolt.Tx, e eventstore.ResolvedEvent) error { return h(ctx, e) })
			require.NoError(t, err)
			return l.Run(ctx)
		})
		check(func(ctx context.Context, h listener.Handler) error {
			require.NoError(t, persistent.Create(ctx, c, "s", "g", persistent.DefaultSettings()))
			sub, err := persistent.Join(ctx, c, persistent.Config{Stream: "s", Group: "g"})
			require.NoError(t, err)
			defer func() { _ = sub.Close() }() //nolint:contextcheck // Close has no context
			return sub.RunEvents(ctx, 1, h)
		})
	})
}

func TestEmptyCorrelationIDIsNone(t *testing.T) {
	events := accountEvents.MetadataFromContext()
	id := accountEvents.Encode(opened{})[0].ID
	want := fmt.Sprintf(`{"$causationId":%q,"$correlationId":%[1]q}`, id)
	for _, metadata := range []string{`{"$correlationId":""}`, `{"$correlationId":null}`, `{}`} {
		cause := eventstore.ResolvedEvent{Event: &eventstore.Event{ID: id, Metadata: []byte(metadata)}}
		require.JSONEq(t, want, string(events.Encode(deposited{}).CausedBy(cause)[0].Metadata), metadata)
		require.JSONEq(t, want, string(events.EncodeContext(typed.WithCause(t.Context(), cause), deposited{})[0].Metadata), metadata)
	}
}
