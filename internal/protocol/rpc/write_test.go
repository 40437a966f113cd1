package rpc

import (
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

func marshal(tb testing.TB, m proto.Message) []byte {
	tb.Helper()
	b, err := proto.Marshal(m)
	require.NoError(tb, err)
	return b
}

// canonical decodes b into m, and returns it encoded again. Then no single field occurs twice: generated code merges such
// fields, and our decoders take the last one. handErr is the error of our decoder for b.
func canonical(t *testing.T, b []byte, m proto.Message, handErr error) ([]byte, bool) {
	t.Helper()
	if proto.Unmarshal(b, m) != nil {
		return nil, false
	}
	require.NoError(t, handErr)
	return marshal(t, m), true
}

func requireEncodes(t *testing.T, want proto.Message, b []byte) {
	t.Helper()
	got := want.ProtoReflect().New().Interface()
	require.NoError(t, proto.Unmarshal(b, got))
	require.True(t, proto.Equal(want, got), "want %v\ngot  %v", want, got)
}

var (
	sampleID       = uuid.MustParse("f0e1d2c3-b4a5-4697-8879-6a5b4c3d2e1f")
	sampleTextID   = &rpcpb.UUID{Form: &rpcpb.UUID_Text{Text: sampleID.String()}}
	sampleProposed = []*rpcpb.ProposedEvent{
		{},
		{Id: NewUUID(sampleID), System: map[string]string{keyType: "t", keyContentType: typeJSON, "x": "y"}, Data: []byte("{}")},
		{Id: sampleTextID, System: map[string]string{keyType: "", keyContentType: typeBytes}, Metadata: make([]byte, 200)},
	}
	sampleOptions = []*rpcpb.WriteOptions{
		{Stream: &rpcpb.StreamName{Name: []byte("a")}, Expected: &rpcpb.WriteOptions_Number{Number: 1<<64 - 1}},
		{Expected: &rpcpb.WriteOptions_NoStream{}, Limit: &rpcpb.WriteOptions_Deadline{Deadline: &rpcpb.Time{Seconds: 1, Nanos: 2}}},
		{Expected: &rpcpb.WriteOptions_Any{}, Limit: &rpcpb.WriteOptions_Timeout{Timeout: &rpcpb.Time{Seconds: -1, Nanos: -2}}},
		{Expected: &rpcpb.WriteOptions_Exists{}},
	}
)

func requireOptions(t *testing.T, m *rpcpb.WriteOptions, got WriteOptions) {
	t.Helper()
	want := WriteOptions{HasStream: m.GetStream() != nil, Number: int64(m.GetNumber()), HasDeadline: m.GetDeadline() != nil, HasTimeout: m.GetTimeout() != nil}
	want.Seconds = m.GetDeadline().GetSeconds() + m.GetTimeout().GetSeconds()
	want.Nanos = m.GetDeadline().GetNanos() + m.GetTimeout().GetNanos()
	if field := m.ProtoReflect().WhichOneof(m.ProtoReflect().Descriptor().Oneofs().ByName("expected")); field != nil {
		want.Expect = Expectation(field.Number())
	}
	require.Equal(t, string(m.GetStream().GetName()), string(got.Stream))
	got.Stream = nil
	require.Equal(t, want, got)
}

func requireProposed(t *testing.T, m *rpcpb.ProposedEvent, got *ProposedEvent) {
	t.Helper()
	eventType, hasType := m.GetSystem()[keyType]
	contentType, hasContentType := m.GetSystem()[keyContentType]
	require.Equal(t,
		[]any{ParseUUID(m.GetId()), eventType, hasType, contentType == typeJSON, hasContentType, string(m.GetData()), string(m.GetMetadata())},
		[]any{got.ID, got.Type, got.HasType, got.ContentType == 1, got.HasContentType, string(got.Data), string(got.Metadata)})
}

func FuzzWriteRequest(f *testing.F) {
	for _, o := range sampleOptions {
		f.Add(marshal(f, &rpcpb.WriteRequest{Content: &rpcpb.WriteRequest_Options{Options: o}}))
	}
	for _, e := range sampleProposed {
		f.Add(marshal(f, &rpcpb.WriteRequest{Content: &rpcpb.WriteRequest_Event{Event: e}}))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var want rpcpb.WriteRequest
		var got WriteRequest
		b, ok := canonical(t, b, &want, got.Decode(b, nil))
		if !ok {
			return
		}
		require.NoError(t, got.Decode(b, new(messages.Names)))
		require.Equal(t, want.GetOptions() != nil, got.HasOptions)
		require.Equal(t, want.GetEvent() != nil, got.HasEvent)
		if got.HasOptions {
			requireOptions(t, want.GetOptions(), got.Options)
		}
		if got.HasEvent {
			requireProposed(t, want.GetEvent(), &got.Event)
		}
	})
}

func FuzzBatchRequest(f *testing.F) {
	f.Add(marshal(f, &rpcpb.BatchRequest{Id: sampleTextID}))
	for _, o := range sampleOptions {
		f.Add(marshal(f, &rpcpb.BatchRequest{Id: NewUUID(sampleID), Options: o, Events: sampleProposed, Final: true}))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var want rpcpb.BatchRequest
		var got BatchRequest
		var e ProposedEvent
		err := got.Decode(b)
		for more := err == nil; more; {
			more, err = got.NextEvent(&e, nil)
		}
		b, ok := canonical(t, b, &want, err)
		if !ok {
			return
		}
		require.NoError(t, got.Decode(b))
		require.Equal(t, []any{ParseUUID(want.GetId()), want.GetFinal(), want.GetOptions() != nil}, []any{got.ID, got.Final, got.HasOptions})
		require.Equal(t, string(marshal(t, want.GetId())), string(got.EncodedID))
		requireOptions(t, want.GetOptions(), got.Options)
		for _, event := range append(want.GetEvents(), nil) {
			more, err := got.NextEvent(&e, nil)
			require.NoError(t, err)
			if require.Equal(t, event != nil, more); more {
				requireProposed(t, event, &e)
			}
		}
	})
}

func FuzzDecodeUUID(f *testing.F) {
	f.Add(marshal(f, NewUUID(sampleID)))
	f.Add(marshal(f, sampleTextID))
	f.Add(marshal(f, &rpcpb.UUID{Form: &rpcpb.UUID_Text{Text: "none"}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var want rpcpb.UUID
		_, err := decodeUUID(b)
		if b, ok := canonical(t, b, &want, err); ok {
			id, err := decodeUUID(b)
			require.NoError(t, err)
			require.Equal(t, ParseUUID(&want), id)
			require.Equal(t, id, ParseUUID(NewUUID(id)))
		}
	})
}

func FuzzWriteReplies(f *testing.F) {
	f.Add("a", int64(0), int64(1<<63-1), int64(1<<63-1), "")
	f.Add(strings.Repeat("a", 200), int64(-1), int64(-1), int64(-1), "")
	f.Add("", int64(1<<63-1), int64(0), int64(0), "Timeout")
	f.Fuzz(func(t *testing.T, stream string, last, commit, prepare int64, failure string) {
		written := &rpcpb.Written{Last: &rpcpb.Written_NoStream{}, Place: &rpcpb.Written_NoPosition{}}
		if last >= 0 {
			written.Last = &rpcpb.Written_Number{Number: uint64(last)}
		}
		if commit >= 0 {
			written.Place = &rpcpb.Written_Position{Position: &rpcpb.Position{Commit: uint64(commit), Prepare: uint64(prepare)}}
		}
		m := BatchReply{EncodedID: marshal(t, sampleTextID), Stream: stream, Written: Written{last, commit, prepare}}
		requireEncodes(t, &rpcpb.WriteReply{Result: &rpcpb.WriteReply_Written{Written: written}}, m.Written.AppendTo(nil))
		want := &rpcpb.BatchReply{Id: sampleTextID, Stream: &rpcpb.StreamName{Name: []byte(stream)}, Result: &rpcpb.BatchReply_Written{Written: written}}
		if failure != "" && utf8.ValidString(failure) {
			status := &rpcpb.Status{Message: failure}
			m.Error, want.Result = marshal(t, status), &rpcpb.BatchReply_Error{Error: status}
		}
		requireEncodes(t, want, m.AppendTo(nil))
	})
}

func FuzzEventAppendTo(f *testing.F) {
	for flags := range uint8(32) {
		f.Add(flags, sampleID[:], "a", "t", make([]byte, 5*int(flags)), int64(flags)-1, int64(1)<<(2*flags))
	}
	f.Fuzz(func(t *testing.T, flags uint8, id []byte, stream, eventType string, data []byte, commit, number int64) {
		record := Record{Commit: commit, Prepare: commit / 2, EventRecord: messages.EventRecord{
			Stream: stream, Number: number, Type: strings.ToValidUTF8(eventType, "?"), ContentType: int32(flags & 1),
			Data: data, Metadata: id, Created: number,
		}}
		copy(record.ID[:], id)
		e := Event{HasEvent: flags&2 != 0, HasLink: flags&4 != 0, HasRetries: flags&8 != 0, Event: record, Link: record, Commit: commit, Retries: int32(number)}
		e.Link.Data = id
		textIDs := flags&16 != 0
		generated := func(r *Record) *rpcpb.Record {
			m := &rpcpb.Record{
				Id: NewUUID(r.ID), Stream: &rpcpb.StreamName{Name: []byte(stream)}, Number: uint64(number),
				Commit: uint64(r.Commit), Prepare: uint64(r.Prepare), Data: r.Data, Metadata: r.Metadata,
				System: map[string]string{
					"type": r.Type, "content-type": []string{"application/octet-stream", "application/json"}[flags&1],
					"created": strconv.FormatInt(number-621355968000000000, 10),
				},
			}
			if textIDs {
				m.Id = &rpcpb.UUID{Form: &rpcpb.UUID_Text{Text: r.ID.String()}}
			}
			return m
		}
		want := &rpcpb.Event{Position: &rpcpb.Event_NoPosition{}}
		if commit >= 0 {
			want.Position = &rpcpb.Event_Commit{Commit: uint64(commit)}
		}
		if e.HasEvent {
			want.Event = generated(&e.Event)
		}
		if e.HasLink {
			want.Link = generated(&e.Link)
		}
		if e.HasRetries {
			want.Count = &rpcpb.Event_Retries{Retries: e.Retries}
		}
		requireEncodes(t, &rpcpb.ReadReply{Content: &rpcpb.ReadReply_Event{Event: want}}, e.AppendTo(nil, textIDs))
	})
}
