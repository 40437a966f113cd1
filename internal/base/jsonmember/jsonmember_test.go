package jsonmember_test

import (
	"bytes"
	"encoding/json"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

var id = jsonmember.NewKey("id")

var samples = map[string]string{
	`{"id":"7"}`:                    "7",
	`{ "a": 1, "id": "7", "b": 2 }`: "7",
	"\n{\t\"id\"\r\n:\n\"7\"}":      "7",
	`{"id":"6","id":"7"}`:           "7",
	`{"id":"a\"b\u002B"}`:           `a"b+`,
	`{"id":"}"}`:                    "}",
	`{"a":{"id":"6"},"id":"7"}`:     "7",
	`{"id":"7","a":{"id":"6"}}`:     "7",
	`{"a":"id","id":"7"}`:           "7",

	``:                       "",
	`"id"`:                   "",
	`{"a":"id"}`:             "",
	`{"a":["id","6"]}`:       "",
	`{"a":{"id":"6"}}`:       "",
	`[{"id":"6"}]`:           "",
	`{"a":"{\"id\":\"6\"}"}`: "",
	`{"my\"id":"6"}`:         "",
	`{"ID":"6"}`:             "",
	`{"id":null,"a":"6"}`:    "",
	`{"id":6}`:               "",
	`{"id":"6`:               "",
}

func TestOnlyAStringAtTheTopLevelCounts(t *testing.T) {
	for object, want := range samples {
		require.Equal(t, want, string(id.StringIn([]byte(object))), object)
	}
}

func TestAllocStringIn(t *testing.T) {
	for _, sample := range []string{`{"a":{},"id":"7"}`, `{ "id": "7", "b": 2 }`, `{"a":1}`} {
		object := []byte(sample)
		require.Zero(t, testing.AllocsPerRun(10, func() { id.StringIn(object) }), sample)
	}
}

func FuzzStringIn(f *testing.F) {
	for object := range samples {
		f.Add([]byte(object))
	}

	f.Fuzz(func(t *testing.T, object []byte) {
		got := id.StringIn(object)
		mayEscapeKey := bytes.Contains(object, []byte(`\u006`))
		if !json.Valid(object) || !utf8.Valid(object) || mayEscapeKey {
			return // it only must not panic
		}

		var members map[string]json.RawMessage
		var want string
		if json.Unmarshal(object, &members) == nil {
			_ = json.Unmarshal(members["id"], &want) // any other value leaves the string empty
		}
		require.Equal(t, want, string(got))
	})
}
