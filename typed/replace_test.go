package typed_test

import (
	"bytes"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestAReplacementTakesItsPersonalDataFromTheStoredEvent(t *testing.T) {
	keys := typed.MemoryKeys()
	events := paymentEvents.Personal(keys)
	broken := events.EventForTest("order-7", namedPayment{Customer: "7", Name: "Ann", Cents: 1}).ResolvedEvent
	broken.Event.Data = bytes.Replace(broken.Event.Data, []byte(`"Cents":1`), []byte(`"Cents":"2,50"`), 1)
	broken.Event.Metadata = []byte(`{"eventsrcRequest":"a"}`)
	stored := bytes.Clone(broken.Event.Data)
	mended := events.Replace("order-7", broken.Event.ID, namedPayment{Customer: "7", Cents: 250})

	e, err := mended.Decode(broken)
	require.NoError(t, err)
	require.Equal(t, namedPayment{Customer: "7", Name: "Ann", Cents: 250}, e.Value)
	require.Equal(t, broken.Event.Metadata, e.Event.Metadata)
	require.Equal(t, stored, broken.Event.Data, "other readers share the event")

	require.NoError(t, keys.Erase(t.Context(), "7"))
	e, err = mended.Decode(broken)
	require.NoError(t, err)
	require.Equal(t, namedPayment{Customer: "7", Cents: 250}, e.Value)
	require.True(t, e.Erased)

	_, err = events.Decode(broken)
	require.ErrorAs(t, err, new(*typed.DecodeError), "the original registry is unchanged")
}

func TestAReplacementStandsForOneEvent(t *testing.T) {
	first, second := uuid.New(), uuid.New()
	once := paymentEvents.Replace("order-7", first, payerForgotten{"first"})
	twice := once.Replace("order-7", second, payerForgotten{"second"})

	var page []eventstore.ResolvedEvent
	for _, e := range []*eventstore.Event{{Stream: "order-7", ID: first}, {Stream: "order-8", ID: first}, {Stream: "order-7", ID: second}} {
		e.Type = "unknown"
		page = append(page, eventstore.ResolvedEvent{Event: e})
	}
	var got []any
	for e, err := range typed.EventsOfPage(twice.Skip(nil), page) {
		require.NoError(t, err)
		got = append(got, e.Value)
	}

	require.Equal(t, []any{payerForgotten{"first"}, payerForgotten{"second"}}, got)
	require.Len(t, map[string]bool{
		paymentEvents.Checksum(): true,
		once.Checksum():          true,
		twice.Checksum():         true,
		paymentEvents.Replace("order-7", first, payerForgotten{"corrected"}).Checksum(): true,
	}, 4)
}

func TestReplaceRefusesPersonalDataInTheCode(t *testing.T) {
	id := uuid.MustParse("5f0c2a9e-7b1d-4c63-9a48-e2d6b3f1c705")
	require.PanicsWithValue(t, `typed: replace event `+id.String()+` of "order-7": the personal field Name could never be erased: leave it zero`,
		func() { paymentEvents.Replace("order-7", id, namedPayment{Customer: "7", Name: "Ann"}) })
	require.Panics(t, func() { paymentEvents.Replace("order-7", id, "not registered") })
}
