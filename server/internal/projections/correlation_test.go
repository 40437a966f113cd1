package projections

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// TestCorrelations checks that each value of $correlationId becomes the same text as on a real server.
func TestCorrelations(t *testing.T) {
	for metadata, want := range map[string]string{
		`{"$correlationId":"x\"y"}`: `x"y`, `{"a":{"$correlationId":1},"$correlationId":5}`: "5", `{"$correlationId":true}`: "True",
		`{"$correlationId":false}`: "False", `{"$correlationId":null}`: "", `{"$correlationId":{"a":1,"b":[1,2]}}`: "{\n  \"a\": 1,\n  \"b\": [\n    1,\n    2\n  ]\n}",
		`{"$correlationId":"late"`: "late", `[1]`: "", `{"$correlationId":"a","$correlationId":"b"}`: "a", `nope $correlationId`: "", ``: "",
		`{"$correlationId"`: "", `{"$correlationId":`: "", `["$correlationId"]`: "",
	} {
		e := messages.EventRecord{Stream: "s", Type: "t", ContentType: 1, Metadata: []byte(metadata)}
		require.Equal(t, want, correlationOf(new(core.Rules), &store.Record{Encoded: e.AppendTo(nil)}), metadata)
		e.ContentType = 0
		require.Empty(t, correlationOf(new(core.Rules), &store.Record{Encoded: e.AppendTo(nil)}), metadata)
	}
}

// TestIndexedCorrelations checks under which correlation id $by_correlation_id has an event. The metadata must be valid
// JSON, and the id must be neither an object nor an array.
func TestIndexedCorrelations(t *testing.T) {
	for metadata, want := range map[string]string{
		`{"$correlationId":"x\"y"}`: `x"y`, `{"a":{"$correlationId":1},"$correlationId":5}`: "5", `{"$correlationId":true}`: "True",
		`{"$correlationId":""}`: "", `{"$correlationId":"a","$correlationId":"b","c":[]}`: "b",
	} {
		e := messages.EventRecord{Stream: "s", Type: "t", Metadata: []byte(metadata)}
		got, ok := correlationToIndex(new(core.Rules), &store.Record{Encoded: e.AppendTo(nil)})
		require.True(t, ok, metadata)
		require.Equal(t, want, got, metadata)
	}
	for _, metadata := range []string{
		`{"$correlationId":null}`, `{"$correlationId":{"a":1}}`, `{"$correlationId":[1]}`, `{"$correlationId":"late"`, `{"$correlationId":"a"} b`,
		`{"a":{"b" "$correlationId":"x"}}`, `{"$correlationId":{"b" "$correlationId":"x"}}`, `["$correlationId"]`, `{"a":"$correlationId"}`,
		`{"$correlationId":"a","$correlationId":null}`, `nope $correlationId`, "",
	} {
		e := messages.EventRecord{Stream: "s", Type: "t", ContentType: 1, Metadata: []byte(metadata)}
		_, ok := correlationToIndex(new(core.Rules), &store.Record{Encoded: e.AppendTo(nil)})
		require.False(t, ok, metadata)
	}
}
