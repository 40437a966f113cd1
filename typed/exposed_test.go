package typed_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore/internal/testkit/shapes"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/typed"
)

var card = shapes.Card{Person: "7", Holder: shapes.Secret}

// ownJSON writes what its function returns.
type ownJSON struct {
	Person string
	Name   string                       `personal:"Person"`
	Extra  any                          `json:"-"`
	Write  func(ownJSON) map[string]any `json:"-"`
}

func (e ownJSON) MarshalJSON() ([]byte, error) { return json.Marshal(e.Write(e)) }

func writing(write func(e ownJSON) map[string]any) ownJSON {
	return ownJSON{Person: "7", Name: shapes.Secret, Write: write}
}

func encodeError[T any](v T) error { return registryOf[T]().Encode(v)[0].Err() }

func TestPersonalDataThatCannotBeEncryptedAreRefused(t *testing.T) {
	type embedded struct {
		Person      string
		shapes.Base `personal:"Person"`
	}
	type twice struct {
		*shapes.Card
		Other *shapes.Card
	}
	extra := writing(func(e ownJSON) map[string]any {
		return map[string]any{"Person": e.Person, "Name": e.Name, "x": e.Extra}
	})
	extra.Extra = card
	binary := typed.NewRegistry[any](typed.Encoded("e",
		func(v with[any]) ([]byte, error) { return fmt.Append(nil, v), nil },
		func([]byte) (v with[any], err error) { return v, nil }))
	const inside, otherKey = "field Card.Holder contains personal data", "would be stored in plaintext under another JSON key"
	for _, c := range []struct {
		err  error
		want string
	}{
		{rejection[any](card), inside},
		{rejection(map[string]any{"a": []any{&card}}), inside},
		{encodeError(twice{&card, &card}), inside},
		{encodeError(extra), inside},
		{binary.Encode(with[any]{card})[0].Err(), inside},
		{registryOf[money]().Encode(money{}).With("card", card)[0].Err(), inside},
		{encodeError(embedded{"7", shapes.Base{Note: shapes.Secret}}), otherKey},
		{encodeError(writing(func(e ownJSON) map[string]any { return map[string]any{"person": e.Person, "name": e.Name} })), otherKey},
		{encodeError(writing(func(e ownJSON) map[string]any {
			return map[string]any{"Person": e.Person, "Name": e.Name, "Greeting": "Dear " + e.Name}
		})), otherKey},
		{encodeError(writing(func(e ownJSON) map[string]any {
			return map[string]any{"Person": e.Person, "Name": e.Name, "Initial": e.Name[:1]}
		})), otherKey},
	} {
		require.ErrorContains(t, c.err, c.want)
		require.NotContains(t, c.err.Error(), shapes.Secret)
	}

	type chained struct {
		Person string
		Name   string `personal:"Email"`
		Email  string `personal:"Person"`
	}
	require.Panics(t, func() { typed.JSON[chained]("e") })
	require.Panics(t, func() { typed.JSON[map[string]shapes.Card]("e") })
}

func TestPersonalDataOfUnusualTypesAreEncrypted(t *testing.T) {
	e, back := roundTrip(t, writing(func(e ownJSON) map[string]any { return map[string]any{"Person": e.Person, "Name": e.Name, "v": 2} }))
	require.NotContains(t, string(e.Data), shapes.Secret)
	require.Equal(t, shapes.Secret, back.Name)

	type whole struct {
		*shapes.Card
		Other any `personal:"Person"`
	}
	e, _ = roundTrip(t, &whole{&card, card})
	require.NotContains(t, string(e.Data), shapes.Secret)
}

// loud quotes its text in its error.
type loud string

func (l loud) MarshalText() ([]byte, error) { return nil, errors.New(string(l)) }

func TestATagThatNamesTwoPersonsIsRefused(t *testing.T) {
	type customer struct {
		ID   string `json:"customer"`
		Name string `personal:"ID"`
	}
	type ordered struct {
		ID string `json:"order"`
		customer
	}
	require.ErrorContains(t, encodeError(ordered{"12", customer{"7", "Ann"}}), "two fields that identify different people")
	roundTrip(t, ordered{"7", customer{"7", "Ann"}})
	roundTrip(t, ordered{"7", customer{"", "Ann"}})
}

func TestErrorsHaveNoPersonalData(t *testing.T) {
	type personal[T any] struct {
		Person string
		Holder T `personal:"Person"`
	}
	keys := typed.MemoryKeys()
	e := registryOf[shapes.Card]().Personal(keys).Encode(card)[0]
	decodeError := func(as typed.Type) error {
		_, err := typed.NewRegistry[any](as).Personal(keys).Decode(resolved(e))
		return err
	}
	errOdd := errors.New("odd")
	notATime := decodeError(typed.JSON[personal[time.Time]]("e"))
	notConverted := decodeError(typed.JSON("new", typed.Formerly("e", func(old shapes.Card) (int, error) {
		return 0, fmt.Errorf("%w: %s", errOdd, old.Holder)
	})))
	require.ErrorAs(t, notATime, new(*time.ParseError))
	require.ErrorIs(t, notConverted, errOdd)
	for _, err := range []error{
		notATime, notConverted,
		decodeError(typed.JSON[struct{ Holder time.Time }]("e")),
		encodeError(personal[loud]{"7", shapes.Secret}),
		encodeError(personal[map[string]money]{"7", map[string]money{shapes.Secret: {5}}}),
	} {
		require.Error(t, err)
		for ; err != nil; err = errors.Unwrap(err) {
			require.NotContains(t, err.Error(), shapes.Secret)
		}
	}
	require.PanicsWithValue(t, "typed: panic with a value of type string, whose message is omitted because it may contain personal data", func() {
		_ = decodeError(typed.JSON("new", typed.Formerly("e", func(old shapes.Card) (int, error) { panic(old.Holder) })))
	})
}

func TestFormerJSONOfABinaryTypeIsDecrypted(t *testing.T) {
	keys := typed.MemoryKeys()
	e := registryOf[shapes.Card]().Personal(keys).Encode(card)[0]
	back, err := typed.NewRegistry[*wrapperspb.StringValue](typed.Proto("new", typed.Formerly("e", func(old shapes.Card) (*wrapperspb.StringValue, error) {
		return wrapperspb.String(old.Holder), nil
	}))).Personal(keys).Decode(resolved(e))
	require.NoError(t, err)
	require.Equal(t, shapes.Secret, back.Value.GetValue())
}

func TestEncryptionInFIPSMode(t *testing.T) {
	if !testenv.InFIPSMode(t) {
		return
	}

	_, back := roundTrip(t, card)
	require.Equal(t, card, back)
}
