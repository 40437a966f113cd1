package eventsrc_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/typed"
)

type (
	measured   struct{ Value float64 }
	wrapped    struct{ Value any }
	unwritable struct{}
	unreadable struct{}
)

var errCodec = errors.New("the codec refuses the value")

var faultyEvents = typed.NewRegistry[any](
	typed.JSON[admitted]("admitted"), typed.JSON[measured]("measured"), typed.JSON[wrapped]("wrapped"),
	typed.Proto[*wrapperspb.StringValue]("text"),
	typed.Encoded("unwritable", func(unwritable) ([]byte, error) { return nil, errCodec }, func([]byte) (v unwritable, _ error) { return v, nil }),
	typed.Encoded("unreadable", func(unreadable) ([]byte, error) { return nil, nil }, func([]byte) (v unreadable, _ error) { return v, errCodec }),
).MetadataFromContext()

// storeEverywhere returns the errors of each package for an event.
func storeEverywhere(ctx context.Context, t *testing.T, client *eventstore.Client, events *typed.Registry[any], event any) map[string]error {
	t.Helper()
	errs := make(map[string]error)
	_, errs["typed"] = client.Append(ctx, "c-7", eventstore.Any, events.EncodeContext(ctx, event))
	stream := eventsrc.NewStream(eventsrc.Memory(), "c", events)
	_, errs["Save"] = stream.Save(ctx, "7", stream.Insert(event))
	view := eventsrc.NewView(stream, eventsrc.ViewConfig[any, string]{Evolve: nameOf})
	_, errs["Update"] = view.Update(ctx, "7", func(string) ([]any, error) { return []any{event}, nil })
	scopes, err := atomicstore.New(client, atomicstore.Config[any]{Category: "a", Events: events})
	require.NoError(t, err)
	_, errs["atomicstore"] = scopes.StoreIfValid(ctx, "7", event, accept)
	return errs
}

func TestOversizedEventsAreRefusedBeforeTheyAreDecoded(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		data, decoded := make([]byte, 65<<20), 0
		events := typed.NewRegistry[any](typed.Encoded("large",
			func(measured) ([]byte, error) { return data, nil },
			func([]byte) (measured, error) {
				decoded++
				return measured{}, nil
			}))
		stream := eventsrc.NewStream(eventsrc.On(client), "c", events)
		_, err := stream.Save(t.Context(), "7", stream.Insert(measured{}))
		require.ErrorIs(t, err, eventstore.ErrTooLarge)
		scopes, err := atomicstore.New(client, atomicstore.Config[any]{Category: "a", Events: events})
		require.NoError(t, err)
		_, err = scopes.StoreIfValid(t.Context(), "7", measured{}, accept)
		require.ErrorIs(t, err, eventstore.ErrTooLarge)
		require.Zero(t, decoded)

		stream = eventsrc.NewStream(eventsrc.Memory(), "c", events)
		_, err = stream.Save(t.Context(), "7", stream.Insert(measured{}))
		require.NoError(t, err, "the limit is that of the client")
	})
}

func TestErrorsOfEncodingMatchErrArgument(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		events := faultyEvents.Personal(typed.MemoryKeys())
		noObject := events.MetadataFromContext(func(_ context.Context, events []eventstore.EventData) []eventstore.EventData {
			events[0].Metadata = []byte("[]")
			return events
		})
		for name, c := range map[string]struct {
			events          *typed.Registry[any]
			event, metadata any
			cause           error
		}{
			"unknown type":      {events: events, event: 1, cause: typed.ErrUnknownType},
			"nil":               {events: events, cause: typed.ErrUnknownType},
			"JSON":              {events: events, event: measured{math.NaN()}},
			"protobuf":          {events: events, event: wrapperspb.String("\xff")},
			"own encoding":      {events: events, event: unwritable{}, cause: errCodec},
			"not read back":     {events: events, event: unreadable{}, cause: errCodec},
			"lost content":      {events: events, event: wrapped{struct{ hidden int }{1}}},
			"no person":         {events: events, event: admitted{Name: "Ann"}},
			"nested tag":        {events: events, event: wrapped{ann}},
			"no keys":           {events: faultyEvents, event: ann},
			"metadata":          {events: events, event: measured{}, metadata: math.NaN()},
			"personal metadata": {events: events, event: measured{}, metadata: ann},
			"no JSON object":    {events: noObject, event: measured{}},
		} {
			for in, err := range storeEverywhere(typed.WithMetadata(t.Context(), "key", c.metadata), t, client, c.events, c.event) {
				if in == "typed" && c.event == (unreadable{}) { // only the engine decodes an encoding of the program again
					require.NoError(t, err)
					continue
				}
				require.ErrorIs(t, err, eventstore.ErrArgument, "%s in %s", name, in)
				if c.cause != nil {
					require.ErrorIs(t, err, c.cause, "%s in %s", name, in)
				}
			}
		}

		errs := make(map[string]error)
		ctx, good := t.Context(), eventstore.JSONEvent("measured", 1)
		_, errs["JSONEvent"] = client.AppendOne(ctx, "c-7", eventstore.Any, eventstore.JSONEvent("measured", math.NaN()))
		_, errs["WithMetadata"] = client.AppendOne(ctx, "c-7", eventstore.Any, good.WithMetadata(math.NaN()))
		_, errs["With"] = client.Append(ctx, "c-7", eventstore.Any, typed.NewEvents{good}.With("key", math.NaN()))
		values := eventsrc.NewValues[float64](eventsrc.Memory(), "v")
		_, errs["Put"] = values.Save(ctx, "7", eventsrc.Put(math.NaN()))
		_, errs["IfEqual"] = values.Save(ctx, "7", eventsrc.Put(1.0).IfEqual(math.NaN()))
		_, errs["eventsrc.With"] = values.Save(ctx, "7", eventsrc.Put(1.0), eventsrc.With("key", math.NaN()))
		for in, err := range errs {
			require.ErrorIs(t, err, eventstore.ErrArgument, in)
			require.ErrorAs(t, err, new(*json.UnsupportedValueError), in)
		}
	})
}

// downKeys cannot find keys. With noKey it cannot create them either.
type downKeys struct {
	typed.Keys
	noKey bool
}

var errKeysDown = errors.New("the database is down")

func (downKeys) Find(context.Context, string) (typed.Key, bool, error) {
	return typed.Key{}, false, errKeysDown
}

func (k downKeys) Key(ctx context.Context, person string) (typed.Key, error) {
	if k.noKey {
		return typed.Key{}, errKeysDown
	}
	return k.Keys.Key(ctx, person)
}

func TestAnOutageOfTheKeysIsNoErrArgument(t *testing.T) {
	withClient(t, func(t *testing.T, client *eventstore.Client, _ *bytes.Buffer) {
		for _, noKey := range []bool{true, false} {
			errs := storeEverywhere(t.Context(), t, client, faultyEvents.Personal(downKeys{typed.MemoryKeys(), noKey}), ann)
			if !noKey {
				delete(errs, "typed") // it does not read the event back
			}
			for in, err := range errs {
				require.ErrorAs(t, err, new(*typed.KeysError), in)
				require.NotErrorIs(t, err, eventstore.ErrArgument, in)
			}
		}
	})
}
