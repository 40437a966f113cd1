package examples_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/typed"
)

// The code of the comment of typed.Encoded, and a test of what how-to/personal-data.md says about upcasters.

func TestOnlyEncodedWritesTheKeysOfProtojson(t *testing.T) {
	type OrderPlaced = pb.DeleteStream // any message with a field name of several words
	ctx := t.Context()
	client := eventstoretest.Run(t).Client(t)
	data := []byte(`{"eventStreamId":"a","expectedVersion":"7","requireLeader":true,"newField":1}`)
	_, err := client.AppendOne(ctx, "order-7", eventstore.NoStream, eventstore.EventData{Type: "order-placed", JSON: true, Data: data})
	require.NoError(t, err)
	stored, err := client.LastEvent(ctx, "order-7")
	require.NoError(t, err)

	e, err := typed.NewRegistry[*OrderPlaced](typed.JSON[*OrderPlaced]("order-placed")).Decode(stored)
	require.NoError(t, err)
	require.Equal(t, "a", e.Value.GetEventStreamId())

	orderPlaced := typed.Encoded("order-placed",
		func(m *OrderPlaced) ([]byte, error) { return protojson.Marshal(m) },
		func(data []byte) (*OrderPlaced, error) {
			m := new(OrderPlaced)
			return m, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, m)
		})
	events := typed.NewRegistry[*OrderPlaced](orderPlaced)
	e, err = events.Decode(stored)
	require.NoError(t, err)
	require.Equal(t, "a", e.Value.GetEventStreamId())
	written := events.Encode(e.Value)[0]
	require.Contains(t, string(written.Data), "eventStreamId")
	require.False(t, written.JSON)
}

func TestAnUpcasterGetsZeroFieldsAfterAnErasure(t *testing.T) {
	type bornV1 struct {
		Customer string
		Date     string `personal:"Customer"`
	}
	type Born struct {
		Customer string
		Date     time.Time `personal:"Customer"`
	}
	ctx := t.Context()
	client := eventstoretest.Run(t).Client(t)
	keys := typed.StreamKeys(client, "person")
	before := typed.NewRegistry[bornV1](typed.JSON[bornV1]("born")).Personal(keys)
	_, err := client.Append(ctx, "customer-7", eventstore.NoStream, before.Encode(bornV1{"7", "1990-05-17"}))
	require.NoError(t, err)
	stored, err := client.LastEvent(ctx, "customer-7")
	require.NoError(t, err)

	careless := typed.NewRegistry[Born](typed.JSON("born.v2", typed.Formerly("born", func(old bornV1) (Born, error) {
		date, err := time.Parse(time.DateOnly, old.Date)
		return Born{Customer: old.Customer, Date: date}, err
	}))).Personal(keys)
	careful := typed.NewRegistry[Born](
		typed.JSON("born.v2", typed.Formerly("born", func(old bornV1) (Born, error) {
			if old.Date == "" { // erased
				return Born{Customer: old.Customer}, nil
			}
			date, err := time.Parse(time.DateOnly, old.Date)
			return Born{Customer: old.Customer, Date: date}, err
		})),
	).Personal(keys)
	for _, events := range []*typed.Registry[Born]{careless, careful} {
		e, err := events.Decode(stored)
		require.NoError(t, err)
		require.Equal(t, 1990, e.Value.Date.Year())
	}

	require.NoError(t, keys.Erase(ctx, "7"))
	_, err = careless.Decode(stored)
	require.ErrorAs(t, err, new(*typed.DecodeError))
	e, err := careful.Decode(stored)
	require.NoError(t, err)
	require.True(t, e.Erased)
	require.Equal(t, Born{Customer: "7"}, e.Value)
}
