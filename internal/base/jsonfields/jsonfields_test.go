package jsonfields_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// The judge is encoding/json. It must write exactly the stored fields of the list, and decode each key into its
// receiver.
func TestTheListAgreesWithEncodingJSON(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(5, 200)) {
		g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
		roles := make(map[jsonfields.Role]bool)
		for range 100 {
			g.made = nil
			goType := g.object(2)
			about := fmt.Sprintf("SEED=%d: %v", seed, goType)
			requireSameEncoding(t, goType, about)
			requireSameDecoding(t, goType, about)

			for _, m := range jsonfields.Of(goType) {
				roles[m.Role] = true
			}
		}
		require.True(t, roles[jsonfields.Inlined] && roles[jsonfields.Fallback], "seed %d inlines too little", seed)
	}
}

func TestTheListOfDeclaredTypes(t *testing.T) {
	for _, goType := range declared {
		if goType.Kind() == reflect.Struct && !jsonfields.HasMethods(goType) {
			requireSameEncoding(t, goType, goType.String())
			requireSameDecoding(t, goType, goType.String())
		}
	}

	type behindPointer struct{ *plain } // it can be encoded, but not decoded
	requireSameEncoding(t, reflect.TypeFor[behindPointer](), "an unexported pointer")
}

func requireSameEncoding(t *testing.T, goType reflect.Type, about string) {
	t.Helper()
	value := reflect.New(goType).Elem()
	new(filler).fill(value)

	var keyed, unknown []string
	for _, m := range jsonfields.Of(goType) {
		if !m.IsStored {
			continue
		}

		text := marshal(t, fieldAt(value, m.Index).Addr().Interface())
		if m.Role == jsonfields.Fallback {
			unknown = append(unknown, strings.Trim(text, "{}"))
		} else {
			keyed = append(keyed, marshal(t, m.Key)+":"+text)
		}
	}

	want := "{" + strings.Join(slices.Concat(keyed, unknown), ",") + "}"
	require.Equal(t, want, marshal(t, value.Addr().Interface()), about)
}

// requireSameDecoding decodes one key at a time, into a struct whose fields are all set. Only the receiver may change,
// and it must get the value.
func requireSameDecoding(t *testing.T, goType reflect.Type, about string) {
	t.Helper()
	for _, key := range keysToTry(goType) {
		got, want := reflect.New(goType).Elem(), reflect.New(goType).Elem()
		new(filler).fill(got)
		new(filler).fill(want)

		receiver := jsonfields.Receiver(goType, key)
		data := "{" + marshal(t, key) + ":" + valueFor(t, receiver) + "}"
		require.NoError(t, json.Unmarshal([]byte(data), got.Addr().Interface()), "%s: %s", about, data)

		if receiver != nil {
			decodeInto(t, fieldAt(want, receiver.Index), receiver, data)
		}
		require.Equal(t, want.Interface(), got.Interface(), "%s: %s", about, data)
	}
}

func keysToTry(goType reflect.Type) []string {
	keys := []string{"", "other"}
	for _, m := range jsonfields.Of(goType) {
		keys = append(keys, m.Name, m.Key, strings.ToLower(m.Key), strings.ToUpper(m.Key), m.Key+"_", strings.ToValidUTF8(m.TagName, ""))
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func valueFor(t *testing.T, receiver *jsonfields.Member) string {
	t.Helper()
	switch {
	case receiver == nil || receiver.Role == jsonfields.Fallback:
		return "-1"
	case receiver.Type.Kind() == reflect.Pointer:
		return "null"
	}

	// A struct may contain one whose method reads a number, although it is written as an object.
	for _, text := range []string{"-1", `{"7":-1,"A":-1}`, `{"7":-1}`, `"2000-01-01T00:00:00Z"`, "[]"} {
		if json.Unmarshal([]byte(text), reflect.New(receiver.Type).Interface()) == nil {
			return text
		}
	}
	return "null"
}

// decodeInto does to one field what decoding an object with one key should do.
func decodeInto(t *testing.T, field reflect.Value, receiver *jsonfields.Member, data string) {
	t.Helper()
	var object map[string]jsontext.Value
	require.NoError(t, json.Unmarshal([]byte(data), &object))

	if receiver.Role == jsonfields.Keyed {
		for _, value := range object {
			require.NoError(t, json.Unmarshal(value, field.Addr().Interface()))
		}
		return
	}

	field = reflect.Indirect(field)
	if field.Kind() == reflect.Map {
		require.NoError(t, json.Unmarshal([]byte(data), field.Addr().Interface()))
		return
	}
	field.SetBytes([]byte(strings.TrimSuffix(string(field.Bytes()), "}") + "," + data[1:]))
}

func marshal(t *testing.T, v any) string {
	t.Helper()
	data, err := json.Marshal(v)
	require.NoError(t, err)
	return string(data)
}

// Each of these types fails with the name of the method that is called.
type (
	withText struct{}
	withJSON struct{ withText }
	withFrom struct{ withJSON }
	// overridden has a method of its own, but inherits one that encoding/json prefers.
	overridden struct{ withFrom }
)

func (*withText) UnmarshalText([]byte) error                { return errors.New("UnmarshalText") }
func (*withJSON) UnmarshalJSON([]byte) error                { return errors.New("UnmarshalJSON") }
func (*withFrom) UnmarshalJSONFrom(*jsontext.Decoder) error { return errors.New("UnmarshalJSONFrom") }
func (*overridden) UnmarshalJSON([]byte) error              { return errors.New("UnmarshalJSON") }

func TestTheMethodThatDecodes(t *testing.T) {
	for _, v := range []any{new(withText), new(withJSON), new(withFrom), new(overridden)} {
		require.EqualError(t, json.Unmarshal([]byte(`""`), v), jsonfields.UnmarshalMethod(reflect.TypeOf(v)), "%T", v)
	}
	require.Empty(t, jsonfields.UnmarshalMethod(reflect.TypeFor[*Plain]()))
}
