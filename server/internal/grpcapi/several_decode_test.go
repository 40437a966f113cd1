package grpcapi

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func mustMarshal(tb testing.TB, m proto.Message) []byte {
	tb.Helper()
	b, err := proto.Marshal(m)
	require.NoError(tb, err)
	return b
}

// FuzzSeveralRequests compares the decoders with the generated code. That code merges a message that occurs twice, so
// the test compares what it has encoded again.
func FuzzSeveralRequests(f *testing.F) {
	record := &rpcpb.SeveralRecord{
		Id: new("x"), Stream: "s", Data: []byte{1}, Schema: &rpcpb.SeveralRecord_Schema{Format: 1, Name: "t"},
		Properties: []*rpcpb.Property{{Key: "k", Value: &rpcpb.Value{Kind: &rpcpb.Value_Flag{}}}},
	}
	f.Add(mustMarshal(f, record))
	f.Add(mustMarshal(f, &rpcpb.SessionPart{Stream: "s", Expected: proto.Int64(-4), Records: []*rpcpb.SeveralRecord{record}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		part, err := decodeSessionPart(b)
		if want := new(rpcpb.SessionPart); proto.Unmarshal(b, want) == nil {
			require.NoError(t, err)
			if want.Expected == nil {
				want.Expected = proto.Int64(-2)
			}
			require.Equal(t, sessionPart{want.GetStream(), want.GetExpected(), len(want.GetRecords()) > 0}, part)
		}
		if r, err := decodeSeveralRecord(b); err == nil {
			_, _ = r.event(new(core.Rules)) // it must not panic
		}
		if want := new(rpcpb.SeveralRecord); flatMessages.Unmarshal(b, want) == nil {
			r, err := decodeSeveralRecord(mustMarshal(t, want))
			require.NoError(t, err)
			require.Equal(t, []any{want.GetId(), want.Id != nil, want.GetStream(), string(want.GetData())}, []any{r.id, r.hasID, r.stream, string(r.data)})
			require.True(t, proto.Equal(want.GetSchema(), r.schema))
		}
	})
}

// FuzzPropertyValue compares the JSON of a value with what google.protobuf.Value makes of it.
func FuzzPropertyValue(f *testing.F) {
	seed, err := structpb.NewValue(map[string]any{"a": []any{1.5, "ä<\"\x00", nil, true, []any{}}, "[": map[string]any{}})
	require.NoError(f, err)
	f.Add(mustMarshal(f, seed))
	f.Fuzz(func(t *testing.T, b []byte) {
		if w := new(propertyWriter); w.value(b) == nil {
			require.True(t, json.Valid(w.json), "%s", w.json)
		}
		var want structpb.Value
		if flatMessages.Unmarshal(b, &want) != nil {
			return
		}
		w := new(propertyWriter)
		if err := w.value(mustMarshal(t, &want)); err != nil {
			require.Regexp(t, "no value|infinite|more than", err.Error())
			return
		}
		text, err := json.Marshal(want.AsInterface())
		require.NoError(t, err)
		require.JSONEq(t, string(text), string(w.json))
	})
}

func TestPropertiesAreBounded(t *testing.T) {
	t.Parallel()
	list := func(elements []byte) []byte { return wire.AppendBytes(nil, 6, elements) }
	element := func(value []byte) []byte { return wire.AppendBytes(nil, 1, value) }
	value := []byte{wire.Tag(1, protowire.VarintType), 0}
	require.ErrorContains(t, new(propertyWriter).value(wire.AppendString(nil, 3, strings.Repeat("x", maxPropertyBytes+1))), "bytes as JSON")

	w := new(propertyWriter)
	require.ErrorContains(t, w.value(list(bytes.Repeat(element(value), maxPropertyBytes))), "bytes as JSON")
	require.Less(t, len(w.json), maxPropertyBytes+100, "it must stop at the limit")

	for range maxPropertyDepth {
		value = list(element(value))
	}
	require.NoError(t, new(propertyWriter).value(value))
	require.ErrorContains(t, new(propertyWriter).value(list(element(value))), "levels")
}
