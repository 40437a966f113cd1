package jsonmember_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

// An Object gives the same results as a map of encoding/json.
func FuzzObject(f *testing.F) {
	for _, data := range []string{
		``, ` `, `{`, `{}`, " {\n} ", `null`, `[{"a":1}]`, `"{"`, `{"a":1}x`, `{"a":}`, `{"a":1,}`,
		`{"b":1,"a":2,"b":3}`, `{"a":1,"\u0061":2}`, `{"":null,"<":"&","é\n":true}`, "{\"\xff\":\"\xfe\"}",
		`{"a\\":"\\\"}","b":"\\\\","c":[1,{"d":"]"},[]],"e":-1.5e+3}`,
		"\t{ \"a\" : 1 ,\r\n \"b\" : { \"c\" : [ 1 , 2 ] } , \"d\" : false\n}\n",
	} {
		f.Add([]byte(data), "a")
		f.Add([]byte(data), "\u2028<\x7f\xff")
	}

	f.Fuzz(func(t *testing.T, data []byte, key string) {
		wantKey, err := json.Marshal(key)
		require.NoError(t, err)
		require.Equal(t, wantKey, jsonmember.AppendString(nil, key))

		var want map[string]json.RawMessage
		err = json.Unmarshal(data, &want)
		got, isObject := jsonmember.Parse(data)
		require.Equal(t, err == nil && want != nil, isObject)
		if !isObject {
			return
		}

		require.Len(t, got, len(want))
		for k, value := range want {
			require.Equal(t, []byte(value), got.Get(k))
		}

		want[key] = []byte("7")
		got.Set(key, []byte("7"))
		delete(want, "b")
		got.Delete("b")

		wantJSON, err := json.Marshal(want)
		require.NoError(t, err)
		gotJSON, err := json.Marshal(json.RawMessage(got.JSON())) // this compacts the values, as it does for the map
		require.NoError(t, err)
		require.Equal(t, string(wantJSON), string(gotJSON)) //nolint:testifylint // the order of the keys counts too
	})
}
