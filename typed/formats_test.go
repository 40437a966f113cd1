package typed_test

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// An event with personal data and a stream with a key, as earlier versions have stored them. These strings never change.
func TestStoredDataOfEarlierVersions(t *testing.T) {
	const (
		data = `{"Country":"SE","Customer":7,"Name":{"$person":"7","$sealed":"5QMba2tjele06+jX2StYpz7u5tQazFG0/K0BLpWyNbCuNUYb/VOqmV0="},"home":null}`
		key  = "e5031b6b6b637a571d89cd096dbf3788ea9c1e263c36a6e991b7acc98756cdf03d677dc7fd03113d"
	)
	c := eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t)
	secret, err := hex.DecodeString(key)
	require.NoError(t, err)
	_, err = c.AppendOne(t.Context(), "person-7", eventstore.NoStream, eventstore.EventData{Type: "personal-key", Data: secret})
	require.NoError(t, err)
	_, err = c.AppendOne(t.Context(), "customers", eventstore.NoStream, eventstore.EventData{Type: "customer-registered", JSON: true, Data: []byte(data)})
	require.NoError(t, err)
	events := customerEvents.Personal(typed.StreamKeys(c, "person"))
	require.Equal(t, []any{registered{Customer: 7, Name: "Ann", Country: "SE"}}, valuesOf(t, events, c, "customers"))

	// What their Erase has stored.
	_, err = c.AppendOne(t.Context(), "person-7", eventstore.Any, eventstore.EventData{Type: "personal-key-erased"})
	require.NoError(t, err)
	require.NoError(t, c.TruncateBefore(t.Context(), "person-7", 1))
	require.Equal(t, []any{registered{Customer: 7, Country: "SE"}}, valuesOf(t, events, c, "customers"))
}

// Data of the program that look like an encrypted value are stored with an escape, and read as they were written.
func TestDataThatLookEncrypted(t *testing.T) {
	const sealed = "5QMba2tjele06+jX2StYpz7u5tQazFG0/K0BLpWyNbCuNUYb/VOqmV0="
	type form struct{ Answers map[string]string }
	e, back := roundTrip(t, form{map[string]string{"$person": "7", "$sealed": sealed}})
	require.Equal(t, []byte(`{"Answers":{"$person":"7","\u0024sealed":"`+sealed+`"}}`), e.Data) //nolint:testifylint // the bytes matter
	require.Equal(t, form{map[string]string{"$person": "7", "$sealed": sealed}}, back)

	more := form{map[string]string{"$person": "7", "$sealed": sealed, "topic": "refund"}}
	_, back = roundTrip(t, more)
	require.Equal(t, more, back)
	_, list := roundTrip(t, []string{"$sealed"})
	require.Equal(t, []string{"$sealed"}, list)
}
