package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func FuzzALineKeepsEveryByteOfAnEvent(f *testing.F) {
	for _, b := range []string{
		"", "null", " 1 ", "{\n\t\"a\": 1.0, \"a\": 1e400\r\n}", `"\ud800 \u0041 <>&"`, "\"\u009b\u2028\"", "\uFEFF{}", "{", "\x00\xff", "\"\xff\"",
		strings.Repeat("[", 10000) + strings.Repeat("]", 10000),
	} {
		f.Add("t"+b[:min(len(b), 9)], []byte(b), []byte(b), true)
		f.Add("t", []byte(b), []byte(nil), false)
	}
	f.Fuzz(func(t *testing.T, eventType string, data, metadata []byte, isJSON bool) {
		e := eventstore.Event{ID: uuid.New(), Type: "t" + eventType, JSON: isJSON, Data: data, Metadata: metadata}
		var line bytes.Buffer
		require.NoError(t, newEncoder(&line).Encode(newEventLine(&e)))
		require.Equal(t, 1, strings.Count(line.String(), "\n"))
		got, err := (&appendEvents{Events: true}).event(line.Bytes())
		require.NoError(t, err)
		require.Equal(t, []any{e.ID, e.Type, e.JSON, string(data), string(metadata)}, []any{got.ID, got.Type, got.JSON, string(got.Data), string(got.Metadata)})
	})
}

func TestEditedDataReplacesItsText(t *testing.T) {
	e, err := (&appendEvents{Events: true}).event([]byte(`{"type":"t","data":{"a":2},"dataText":"{\"a\": 1}"}`))
	require.NoError(t, err)
	require.JSONEq(t, `{"a":2}`, string(e.Data))
}
