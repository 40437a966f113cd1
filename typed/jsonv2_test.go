package typed_test

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/testkit/shapes"
)

// streamed is ownJSON with the method of Go 1.27.
type streamed ownJSON

func (e streamed) MarshalJSONTo(out *jsontext.Encoder) error {
	return json.MarshalEncode(out, e.Write(ownJSON(e)))
}

// appended writes a field that JSON would leave out.
type appended struct {
	Card shapes.Card `json:"-"`
}

func (a appended) AppendText(b []byte) ([]byte, error) { return append(b, a.Card.Holder...), nil }
func (*appended) UnmarshalText([]byte) error           { return nil }

func TestNewMethodsAndTagsStoreNoPlaintext(t *testing.T) {
	type fullName struct{ Name, Surname string }
	type spread[T any] struct {
		Person string
		Name   T `json:",embed" personal:"Person"`
	}
	greeting := streamed(writing(func(e ownJSON) map[string]any {
		return map[string]any{"Person": e.Person, "Name": e.Name, "Greeting": "Dear " + e.Name}
	}))
	const inside, otherKey = "field Card.Holder contains personal data", "would be stored in plaintext under another JSON key"
	for name, c := range map[string]struct {
		err  error
		want string
	}{
		"MarshalJSONTo":       {encodeError(greeting), otherKey},
		"behind a pointer":    {encodeError(&greeting), otherKey},
		"AppendText":          {rejection[any](appended{card}), inside},
		"AppendText of a key": {rejection[any](map[appended]int{{card}: 1}), inside},
		"an embedded struct":  {encodeError(spread[fullName]{"7", fullName{"Ann", shapes.Secret}}), otherKey},
		"an embedded map":     {encodeError(spread[map[string]int]{"7", map[string]int{"Name": 1, shapes.Secret: 1}}), otherKey},
		"embedded JSON":       {encodeError(spread[jsontext.Value]{"7", jsontext.Value(`{"Name":1,"a":2}`)}), otherKey},
	} {
		t.Run(name, func(t *testing.T) { require.ErrorContains(t, c.err, c.want) })
	}

	type strict struct {
		Person string
		Name   string `json:"€,case:strict" personal:"Person"`
	}
	e, back := roundTrip(t, strict{"7", shapes.Secret})
	require.NotContains(t, string(e.Data), shapes.Secret)
	require.Equal(t, shapes.Secret, back.Name)
}

// dropped is not read back.
type dropped struct{ Text string }

func (*dropped) UnmarshalJSONFrom(in *jsontext.Decoder) error { return in.SkipValue() }

// numbered is a key that equals no key that was read back.
type numbered struct{ n *int }

func (k numbered) AppendText(b []byte) ([]byte, error) { return fmt.Append(b, *k.n), nil }
func (k *numbered) UnmarshalText(text []byte) error    { return json.Unmarshal(text, &k.n) }

func TestNewMethodsAndTagsLoseNothing(t *testing.T) {
	type shadowed struct {
		F     int
		Inner with[int] `json:",embed"`
	}
	for name, err := range map[string]error{
		"MarshalJSONTo":       encodeError(streamed{Person: "7", Write: func(ownJSON) map[string]any { return nil }}),
		"UnmarshalJSONFrom":   rejection(dropped{"a"}),
		"embed":               rejection(shadowed{1, with[int]{2}}),
		"keys of any type":    rejection(map[any]int{1: 1, "1": 2}),
		"AppendText of a key": rejection(map[numbered]money{{new(int)}: {5}}),
	} {
		t.Run(name, func(t *testing.T) { require.ErrorContains(t, err, "would not be read back from JSON") })
	}

	type formatted struct {
		F []byte `json:",format:hex"`
	}
	require.ErrorContains(t, rejection(formatted{}), "unsupported `format` tag option")
}

// opaque is stored only through the new methods of its pointer.
type opaque struct{ n int }

func (o *opaque) MarshalJSONTo(out *jsontext.Encoder) error { return json.MarshalEncode(out, o.n) }

func (o *opaque) UnmarshalJSONFrom(in *jsontext.Decoder) error { return json.UnmarshalDecode(in, &o.n) }

func TestTypesWithNewMethodsAreStored(t *testing.T) {
	require.Equal(t, opaque{5}, accepted(t, opaque{5}))
	require.NoError(t, jsonshape.Check(reflect.TypeFor[map[numbered]*opaque]()))
	require.ErrorContains(t, jsonshape.Check(reflect.TypeFor[map[string]opaque]()), "in a map, use the type *")
	require.ErrorContains(t, jsonshape.Check(reflect.TypeFor[streamed]()), "cannot read back")
}
