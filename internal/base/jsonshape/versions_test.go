package jsonshape

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

// The table has what Go 1.26 computes and writes.
func TestChecksumsChangeWithGoOnlyIfTheJSONDoes(t *testing.T) {
	type embedded struct {
		A struct{} `json:",embed"`
	}
	type symbol struct {
		A int `json:"€"`
	}
	type ignored struct {
		A int `json:"ä b,inline"`
	}
	for _, c := range []struct {
		value                  any
		data, sum, description string
	}{
		{json.RawMessage("1"), "1", "74ed46ff", "(slice json.RawMessage(uint8))"},
		{json.Number("1"), "1", "1a4eaf31", "(string)"},
		{embedded{}, `{"A":{}}`, "b74d5493", "(struct A false `json:\",embed\"`(struct))"},
		{symbol{}, `{"A":0}`, "7e3973c2", "(struct A false `json:\"€\"`(int))"},
		{ignored{}, `{"ä b":0}`, "2d2af478", "(struct A false `json:\"ä b,inline\"`(int))"},
	} {
		data, err := json.Marshal(c.value)
		require.NoError(t, err)
		sum, _, err := Of(reflect.TypeOf(c.value))
		require.NoError(t, err)
		isSame := string(data) == c.data
		require.Equal(t, isSame, sum == c.sum, "%T", c.value)
		require.Equal(t, isSame, Describe(reflect.TypeOf(c.value)) == c.description, "%T", c.value)
	}
}

type generic[T any] struct{ Value T }

func TestTheNameOfRawMessage(t *testing.T) {
	name := Name(reflect.TypeFor[map[*json.RawMessage]generic[json.RawMessage]]())
	require.Equal(t, "map[*json.RawMessage]jsonshape.generic[encoding/json.RawMessage]", name)
	require.Equal(t, "map[*jsontext.Value]jsonshape.generic[encoding/json/jsontext.Value]", WithV2Names(name))

	path, name := DeclaredAs(reflect.TypeFor[json.RawMessage]())
	require.Equal(t, "encoding/json.RawMessage", path+"."+name)
	_, name = DeclaredAs(reflect.TypeFor[generic[json.RawMessage]]())
	require.Equal(t, "generic[encoding/json.RawMessage]", name)
}

type appending struct{ A int }

func (appending) AppendText(b []byte) ([]byte, error) { return b, nil }
func (*appending) UnmarshalText([]byte) error         { return nil }

func TestAMethodThatEarlierReleasesIgnoredKeepsTheChecksum(t *testing.T) {
	want, _, err := Of(reflect.TypeFor[struct{ A int }]())
	require.NoError(t, err)
	sum, _, err := Of(reflect.TypeFor[appending]())
	require.NoError(t, err)
	require.Equal(t, want, sum)
}
