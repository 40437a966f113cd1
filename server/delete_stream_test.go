package server

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

const (
	deleteDone    = pb.OperationResult_Success
	deleteWrong   = pb.OperationResult_WrongExpectedVersion
	deleteGone    = pb.OperationResult_StreamDeleted
	deleteRefused = pb.OperationResult_AccessDenied
)

// TestDelete checks deletes with all kinds of expected versions. The steps before a delete are those of
// TestDecisionProcedure.
func TestDelete(t *testing.T) {
	tests := []struct {
		what       string
		before     []string
		expected   int64
		soft, hard pb.OperationResult
	}{
		{"any", []string{"abc"}, -2, deleteDone, deleteDone},
		{"exact", []string{"abc"}, 2, deleteDone, deleteDone},
		{"behind", []string{"abc"}, 1, deleteWrong, deleteWrong},
		{"beyond", []string{"abc"}, 3, deleteWrong, deleteWrong},
		{"none, with events", []string{"abc"}, -1, deleteWrong, deleteWrong},
		{"never written, any", nil, -2, deleteDone, deleteDone},
		{"never written, none", nil, -1, deleteDone, deleteDone},
		{"never written, exact", nil, 0, deleteWrong, deleteWrong},
		{"soft-deleted, any", []string{"abc", "-"}, -2, deleteDone, deleteDone},
		{"soft-deleted, the last number", []string{"abc", "-"}, 2, deleteDone, deleteDone},
		{"soft-deleted, none", []string{"abc", "-"}, -1, deleteDone, deleteDone},
		{"soft-deleted, behind", []string{"abc", "-"}, 1, deleteWrong, deleteWrong},
		{"soft-deleted, first", []string{"abc", "-"}, 0, deleteWrong, deleteWrong},
		{"soft-deleted, beyond", []string{"abc", "-"}, 3, deleteWrong, deleteWrong},
		{"hard-deleted, any", []string{"abc", "!"}, -2, deleteGone, deleteGone},
		{"hard-deleted, none", []string{"abc", "!"}, -1, deleteGone, deleteGone},
		{"hard-deleted, exact", []string{"abc", "!"}, 2, deleteGone, deleteGone},
		{"hard-deleted, the tombstone's number", []string{"abc", "!"}, messages.DeletedNumber, deleteGone, deleteGone},
	}
	n := run(t)
	p := n.peer(t)
	for _, test := range tests {
		for _, hard := range []bool{false, true} {
			stream, want := test.what, test.soft
			if hard {
				stream, want = test.what+", hard", test.hard
			}
			for _, step := range test.before {
				p.prepare(stream, step)
			}
			before := n.core.Store.Tip()
			m := p.delete(stream, test.expected, hard)
			require.Equal(t, want, m.GetResult(), stream)
			require.Nil(t, m.CurrentVersion)
			require.Equal(t, m.GetPreparePosition(), m.GetCommitPosition())
			if want == deleteDone {
				require.Nil(t, m.Message)
				require.Equal(t, before.End, m.GetCommitPosition())
			} else {
				require.Equal(t, refusalText[want], m.GetMessage())
				require.EqualValues(t, -1, m.GetCommitPosition())
				require.Equal(t, before, n.core.Store.Tip())
			}
		}
	}
}

func TestRefusedDeletes(t *testing.T) {
	p := run(t).peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	for _, stream := range []string{"$all", "$$s", "$$", "$$$$s"} {
		for _, hard := range []bool{false, true} {
			a := p.call(messages.Of(messages.DeleteStream, &pb.DeleteStream{
				EventStreamId: &stream, ExpectedVersion: proto.Int64(-2), HardDelete: &hard,
			}), "admin", "changeit")
			var m pb.DeleteStreamCompleted
			a.into(t, &m)
			require.Equal(t, deleteRefused, m.GetResult(), stream)
			require.Equal(t, "Access denied.", m.GetMessage())
			require.EqualValues(t, -1, m.GetPreparePosition())
		}
	}
	require.Equal(t, deleteRefused, p.delete("$x", core.ExpectAny, false).GetResult(), "anonymous")
	for _, m := range []*pb.DeleteStream{
		{EventStreamId: proto.String("s"), ExpectedVersion: proto.Int64(-4)},
		{EventStreamId: proto.String("s"), ExpectedVersion: proto.Int64(-4), HardDelete: proto.Bool(true)},
		{EventStreamId: proto.String("s"), ExpectedVersion: proto.Int64(-3)},
		{EventStreamId: proto.String("s"), ExpectedVersion: proto.Int64(-5)},
		{EventStreamId: proto.String(""), ExpectedVersion: proto.Int64(-2)},
		{ExpectedVersion: proto.Int64(-2)},
	} {
		a := p.call(messages.Of(messages.DeleteStream, m))
		require.Equal(t, messages.BadRequest, a.command, m)
		require.Equal(t, "Could not unwrap network package for command DeleteStream.\n", string(a.body))
	}
	// A missing version means 0, and a missing flag a soft delete.
	require.Equal(t, messages.DeleteStreamCompleted, p.call(messages.Of(messages.DeleteStream, &pb.DeleteStream{EventStreamId: proto.String("s")})).command)
	require.Equal(t, page{result: messages.ReadStreamNoStream, next: -1, last: 0, end: true}, p.forward("s", 0, 1))
}

// TestUndeleteByMetadata checks that the server adds another metadata event after the one that was written.
func TestUndeleteByMetadata(t *testing.T) {
	for written, want := range map[string]string{
		`{"user":"y"}`:                         `{"user":"y","$tb":3}`,
		`{ "a" : [1, 2] , "$tb" : 9, "b":"<"}`: `{"a":[1,2],"$tb":3,"b":"<"}`,
		`{}`:                                   `{"$tb":3}`,
		`{"$tb":9223372036854775807}`:          `{"$tb":3}`,
		`{"a":1,"a":2}`:                        `{"a":2,"$tb":3}`,
	} {
		p := run(t).peer(t)
		p.appended("s", core.ExpectNoStream, "abc")
		p.delete("s", core.ExpectAny, false)
		m := p.metadata("s", written)
		require.EqualValues(t, 1, m.First)
		number, json := p.lastMetadata("s")
		require.EqualValues(t, 2, number)
		require.True(t, want == json, json) //nolint:testifylint // the very bytes
		require.Equal(t, page{next: 3, last: 2, end: true}, p.forward("s", 0, 5))
	}
	p := run(t).peer(t)
	p.appended("s", core.ExpectNoStream, "abc")
	p.delete("s", core.ExpectAny, false)
	p.metadata("s", "no json")
	number, _ := p.lastMetadata("s")
	require.EqualValues(t, 1, number, "what is no object is not rewritten")
	require.Len(t, p.forward("s", 0, 5).numbers, 3)
}

func TestHardDelete(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	p.appended("s", core.ExpectNoStream, "abc")
	p.delete("s", core.ExpectAny, true)
	deleted := page{result: messages.ReadStreamStreamDeleted, next: -1, last: messages.DeletedNumber, end: true}
	for _, stream := range []string{"s", "$$s"} {
		require.Equal(t, deleted, p.forward(stream, 0, 5), stream)
		require.Equal(t, deleted, p.backward(stream, -1, 5), stream)
	}
	require.Equal(t, messages.StreamDeleted, p.metadata("s", `{"a":1}`).Result, "a metastream that was never written")

	// If the metastream was written before, it can still be written, but never be read.
	p.appended("t", core.ExpectNoStream, "abc")
	p.metadata("t", `{"a":1}`)
	p.delete("t", core.ExpectAny, true)
	require.EqualValues(t, 1, p.metadata("t", `{"a":2}`).First)
	require.Equal(t, wrong(1), p.outcome("$$t", core.ExpectNoStream, "x"))
	require.Equal(t, deleted, p.forward("$$t", 0, 5))

	old := n.raw(t) // a client with 32-bit numbers
	deleted.last = messages.DeletedNumber32
	require.Equal(t, deleted, old.forward("s", 0, 5))
	old.identify(1)
	deleted.last = messages.DeletedNumber
	require.Equal(t, deleted, old.forward("s", 0, 5))
}
