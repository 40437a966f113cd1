package rpc

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/messages"
)

func requireRecord(t *testing.T, m *rpcpb.Record, got *Record) {
	t.Helper()
	var created int64
	if ticks, err := strconv.ParseInt(m.GetSystem()[keyCreated], 10, 64); err == nil {
		created = ticks + ticksAt1970
	}
	require.Equal(t,
		[]any{
			ParseUUID(m.GetId()), string(m.GetStream().GetName()), int64(m.GetNumber()), int64(m.GetCommit()), int64(m.GetPrepare()),
			m.GetSystem()[keyType], m.GetSystem()[keyContentType] == typeJSON, created, string(m.GetData()), string(m.GetMetadata()),
		},
		[]any{got.ID, got.Stream, got.Number, got.Commit, got.Prepare, got.Type, got.ContentType == 1, got.Created, string(got.Data), string(got.Metadata)})
}

func FuzzReadReply(f *testing.F) {
	record := &rpcpb.Record{
		Id: NewUUID(sampleID), Stream: &rpcpb.StreamName{Name: []byte("a")}, Number: 300, Commit: 1<<64 - 1, Prepare: 7, Data: []byte("{}"),
		System: map[string]string{keyType: "t", keyContentType: typeJSON, keyCreated: "17000000000000000", "x": "y"}, Metadata: []byte("m"),
	}
	for _, m := range []*rpcpb.ReadReply{
		{Content: &rpcpb.ReadReply_Event{Event: &rpcpb.Event{Event: record, Count: &rpcpb.Event_Retries{Retries: 3}}}},
		{Content: &rpcpb.ReadReply_Event{Event: &rpcpb.Event{Link: record, Event: &rpcpb.Record{Id: sampleTextID}}}},
		{Content: &rpcpb.ReadReply_Confirmation_{}},
		{Content: &rpcpb.ReadReply_NotFound{}},
		{Content: &rpcpb.ReadReply_Checkpoint_{Checkpoint: &rpcpb.ReadReply_Checkpoint{Commit: 9}}},
		{Content: &rpcpb.ReadReply_FirstNumber{FirstNumber: 4}},
		{Content: &rpcpb.ReadReply_LastNumber{}},
		{Content: &rpcpb.ReadReply_CaughtUp_{}},
		{Content: &rpcpb.ReadReply_CaughtUp_{CaughtUp: &rpcpb.ReadReply_CaughtUp{Number: new(int64), Position: &rpcpb.Position{Commit: 2, Prepare: 1}}}},
	} {
		f.Add(marshal(f, m))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var m rpcpb.ReadReply
		var got ReadReply
		b, ok := canonical(t, b, &m, got.Decode(b, nil))
		if !ok {
			return
		}
		require.NoError(t, got.Decode(b, new(messages.Names)))
		want := ReadReply{Event: got.Event, Number: -1, Commit: -1, Prepare: -1}
		if field := m.ProtoReflect().WhichOneof(m.ProtoReflect().Descriptor().Oneofs().ByName("content")); field != nil {
			want.Content = Content(field.Number())
		}
		switch e, caughtUp := m.GetEvent(), m.GetCaughtUp(); want.Content {
		case HasEvent:
			require.Equal(t, []any{e.GetEvent() != nil, e.GetLink() != nil, e.GetRetries()}, []any{got.Event.HasEvent, got.Event.HasLink, got.Event.Retries})
			requireRecord(t, e.GetEvent(), &got.Event.Event)
			requireRecord(t, e.GetLink(), &got.Event.Link)
		case HasCheckpoint:
			want.Commit, want.Prepare = int64(m.GetCheckpoint().GetCommit()), int64(m.GetCheckpoint().GetPrepare())
		case HasFirstNumber, HasLastNumber:
			want.Number = int64(m.GetFirstNumber() + m.GetLastNumber())
		case HasCaughtUp:
			if caughtUp.Number != nil {
				want.Number = caughtUp.GetNumber()
			}
			if at := caughtUp.GetPosition(); at != nil {
				want.Commit, want.Prepare = int64(at.GetCommit()), int64(at.GetPrepare())
			}
		default:
		}
		require.Equal(t, want, got)
	})
}

func FuzzBatchResult(f *testing.F) {
	for _, w := range []Written{{-1, -1, -1}, {0, 0, 0}, {300, 1 << 40, 5}} {
		f.Add((&BatchReply{EncodedID: marshal(f, NewUUID(sampleID)), Stream: "a", Written: w}).AppendTo(nil))
	}
	f.Add((&BatchReply{Error: marshal(f, &rpcpb.Status{Code: 4, Message: "Timeout"})}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var m rpcpb.BatchReply
		var got BatchResult
		b, ok := canonical(t, b, &m, got.Decode(b))
		if !ok {
			return
		}
		require.NoError(t, got.Decode(b))
		require.Equal(t, []any{ParseUUID(m.GetId()), m.GetWritten() != nil, string(marshal(t, m.GetError()))}, []any{got.ID, got.HasWritten, string(got.Error)})
		want := Written{-1, -1, -1}
		if last, ok := m.GetWritten().GetLast().(*rpcpb.Written_Number); ok {
			want.Last = int64(last.Number)
		}
		if at := m.GetWritten().GetPosition(); at != nil {
			want.Commit, want.Prepare = int64(at.GetCommit()), int64(at.GetPrepare())
		}
		if got.HasWritten {
			require.Equal(t, want, got.Written)
		}
	})
}

func FuzzBatchPartAndAck(f *testing.F) {
	for expect := range uint8(5) {
		f.Add(expect, "a", "t", []byte("{}"), int64(expect)<<40, int64(1500*time.Millisecond))
	}
	f.Fuzz(func(t *testing.T, expect uint8, stream, eventType string, data []byte, number, timeout int64) {
		id, eventType, final := uuid.NewMD5(sampleID, data), strings.ToValidUTF8(eventType, ""), number%2 == 0
		part := BatchPart{
			ID: id, Final: final, Stream: stream, Number: number, Timeout: time.Duration(timeout),
			Events: []messages.NewEvent{{ID: id, Type: eventType, ContentType: 1, Data: data}, {Metadata: data}},
		}
		want := &rpcpb.BatchRequest{Id: NewUUID(id), Final: final, Events: []*rpcpb.ProposedEvent{
			{Id: NewUUID(id), System: map[string]string{keyType: eventType, keyContentType: typeJSON}, Data: data},
			{Id: NewUUID(uuid.UUID{}), System: map[string]string{keyType: "", keyContentType: typeBytes}, Metadata: data},
		}}
		if i := expect % 5; i < 4 {
			part.Expect = ExpectNumber + Expectation(i)
			want.Options = &rpcpb.WriteOptions{
				Stream: &rpcpb.StreamName{Name: []byte(stream)}, Expected: sampleOptions[i].GetExpected(),
				Limit: &rpcpb.WriteOptions_Timeout{Timeout: &rpcpb.Time{Seconds: timeout / 1e9, Nanos: int32(timeout % 1e9)}},
			}
			if i == 0 {
				want.Options.Expected = &rpcpb.WriteOptions_Number{Number: uint64(number)}
			}
		}
		requireEncodes(t, want, part.AppendTo(nil))
		ack := &rpcpb.GroupRead_Ack{Ids: []*rpcpb.UUID{NewUUID(id), NewUUID(sampleID)}}
		requireEncodes(t, &rpcpb.GroupRead{Content: &rpcpb.GroupRead_Ack_{Ack: ack}}, AppendAck(nil, []uuid.UUID{id, sampleID}))
	})
}

func TestReadStatusIsTheOppositeOfWrite(t *testing.T) {
	h := http.Header{}
	require.Nil(t, ReadStatus(h))
	sent := NewStatus(NotFound, "100% größer", "exception", "not-leader")
	sent.Details = []*rpcpb.Status_Detail{{TypeUrl: "a", Value: []byte{1}}}
	sent.Write(h, "")
	got := ReadStatus(h)
	require.Equal(t, []any{NotFound, sent.Message, "not-leader", "a"}, []any{got.Code, got.Message, got.Trailer("exception"), got.Details[0].GetTypeUrl()})
}
