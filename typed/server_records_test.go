package typed_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestRecordsOfTheServerDoNotStopAHandlerOfAll(t *testing.T) {
	type placed struct{}
	registry := typed.NewRegistry[any](typed.JSON[placed]("placed"))
	handle := func(r *typed.Registry[any], e eventstore.ResolvedEvent) (isDelivered bool, err error) {
		err = typed.Handler(r, func(context.Context, typed.Event[any]) error {
			isDelivered = true
			return nil
		})(t.Context(), e)
		return isDelivered, err
	}
	for stream, eventType := range map[string]string{
		"$persistentSubscriptionConfig":                    "PersistentConfig1",
		"$persistentsubscription-mail::senders-checkpoint": "SubscriptionCheckpoint",
		"$projections-totals-result":                       "Result",
		"$settings":                                        "update-default-acl",
	} {
		t.Run(eventType, func(t *testing.T) {
			e := eventstore.ResolvedEvent{All: true, Event: &eventstore.Event{Stream: stream, Type: eventType, JSON: true, Data: []byte("{}")}}
			isDelivered, err := handle(registry, e)
			require.NoError(t, err)
			require.False(t, isDelivered)

			for _, wanting := range []*typed.Registry[any]{registry.Keep(), typed.NewRegistry[any](typed.JSON[placed](eventType))} {
				isDelivered, err = handle(wanting, e)
				require.NoError(t, err)
				require.True(t, isDelivered)
			}
			var skipped error
			_, err = handle(registry.Skip(func(_ eventstore.ResolvedEvent, err error) { skipped = err }), e)
			require.NoError(t, err)
			require.ErrorIs(t, skipped, typed.ErrUnknownType)

			_, err = handle(registry, eventstore.ResolvedEvent{Event: e.Event})
			require.ErrorIs(t, err, typed.ErrUnknownType, "the stream is read by its name")
			e.Event.Stream = "$audit-7"
			_, err = handle(registry, e)
			require.ErrorIs(t, err, typed.ErrUnknownType, "the stream belongs to the application")
		})
	}
}
