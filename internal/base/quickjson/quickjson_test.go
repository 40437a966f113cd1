package quickjson

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// sample has the kinds of fields that events have.
type sample struct {
	Text     string `json:"text"`
	Other    string `json:",omitempty"`
	Int      int8
	Uint     uint64
	Float    float64
	Bool     bool
	Bytes    []byte
	List     []string
	Array    [2]int
	Map      map[string]int
	Ints     map[int]string
	Pointer  *sample
	Any      any
	Time     time.Time
	Duration time.Duration
	Raw      json.RawMessage
	embedded
}

type embedded struct{ Inner string }

// FuzzUnmarshal compares the result and the error with those of the standard library.
func FuzzUnmarshal(f *testing.F) {
	for _, text := range []string{
		`{"text":"a\u00e9\ud83d\ude00\n","Int":5,"Uint":18446744073709551615,"Float":1e-7,"Bool":true,"Bytes":"AAEC","List":["a",null],"Array":[1,2,3]}`,
		`{"TEXT":"other case","tEXt":"twice","text":null,"unknown":{"a":[1]},"Map":{"a":1,"a":2},"Ints":{"5":"a","-1":"b"},"Pointer":{"text":"x","Any":[1,{"b":2.5}]}}`,
		`{"Any":{"x":null,"y":[true,1e400]},"Time":"2026-12-23T19:00:00.123456789+01:00","Duration":5,"Raw": { "a" : 1 },"Quoted":"7","Inner":"i"}`,
		`{"Int":300}`, `{"Int":1.5}`, `{"Quoted":7}`, `{"Bytes":[1,2]}`, `{"Array":[1]}`, `{"List":{}}`, `{"text":5}`, "{\"text\":\"\xff\xfe\"}",
		`null`, `{}`, ` {} `, `{} {}`, ``, `[`, `{"text":"\ud800"}`, "{\"text\":\"a\tb\"}", `{"text":"a",}`, `"text"`, "\ufeff{}", `{"Time":"yesterday"}`, `{"Any":-0}`, `{"Float":-0.0}`,
		`{"Pointer":{},"Pointer":{"text":"second"}}`, `{"List":["a","b"],"List":["c"]}`, `{"Map":{"a":1},"Map":{"b":2}}`, `{"Bytes":"AA=="}`, `{"Bytes":"AA\n=="}`, `{"Bytes":"AA"}`,
	} {
		f.Add([]byte(text))
	}
	decodeSample, decodeAny, decodeMap := For[sample](), For[any](), For[map[string]string]()
	f.Fuzz(func(t *testing.T, data []byte) {
		requireSame(t, decodeSample, data)
		requireSame(t, decodeAny, data)
		requireSame(t, decodeMap, data)
	})
}

func requireSame[T any](t *testing.T, decode func([]byte) (T, error), data []byte) {
	t.Helper()
	var expected T
	expectedErr := json.Unmarshal(data, &expected)
	v, err := decode(data)
	require.Equal(t, expectedErr, err)
	require.Equal(t, expected, v)
}

func TestNumbers(t *testing.T) {
	type list struct {
		Next    *list
		Numbers map[string][]json.Number
	}
	requireSame(t, For[list](), []byte(`{"Next":{"Numbers":{"a":[12.50,"7"]}}}`))
	requireSame(t, For[list](), []byte(`{"Next":{"Numbers":{"a":["x"]}}}`))
}

// The quick implementation knows more tags than the standard library.
func TestTags(t *testing.T) {
	data := []byte(`{"A":{"Inner":"a"},"Inner":"b","B":"AAAA","C":"7","c d":1,"D":2}`)
	requireSame(t, For[struct {
		A embedded `json:",inline"`
	}](), data)
	requireSame(t, For[[]struct {
		A map[string]any `json:",unknown"`
	}](), []byte("["+string(data)+"]"))
	requireSame(t, For[struct {
		B []byte `json:",format:hex"`
	}](), data)
	requireSame(t, For[struct {
		C int `json:",string"`
	}](), data)
}
