package typed_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

// lenient has fields for which encoding/json accepts more than encoding/json/v2 does.
type lenient struct {
	Name   string
	NAME   string
	Number int            `json:",string"`
	List   []int          `json:",string"` //nolint:staticcheck // encoding/json ignores the option here
	Pair   [2]byte        `json:"pair"`
	At     time.Time      `json:"at"`
	Extra  map[string]any `json:"extra"`
}

func FuzzJSONDecodesAsTheStandardLibrary(f *testing.F) {
	for _, data := range []string{
		`{"Name":"a","Number":"7","pair":[1,2,3],"at":"2027-01-08T19:40:39Z","extra":{"a":[1,null]}}`,
		`{"name":"two fields match"}`, `{"List":[1]}`, `{"Name":"a","Name":"b"}`, "{\"Name\":\"\xff\"}", `null`,
		`{"extra":{"a":1},"extra":{"b":2},"name":"c"}`, `{"Name":1}`, `{"at":"yesterday"}`, `{"Name":"a"} x`, `{"Name":"a"`, ``,
	} {
		f.Add([]byte(data))
	}

	r := typed.NewRegistry[lenient](typed.JSON[lenient]("lenient"))
	f.Fuzz(func(t *testing.T, data []byte) {
		got, err := r.Decode(eventstore.ResolvedEvent{Event: &eventstore.Event{Type: "lenient", JSON: true, Data: data}})

		var want lenient
		if wantErr := json.Unmarshal(data, &want); wantErr != nil {
			require.ErrorContains(t, err, wantErr.Error())
			return
		}
		require.NoError(t, err)
		require.Equal(t, want, got.Value)
	})
}
