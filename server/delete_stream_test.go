package server

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// TestDeletePositions checks that a delete reports where its record is, and that a refused one writes nothing.
func TestDeletePositions(t *testing.T) {
	n := run(t)
	p := n.peer(t)
	p.appended("s", core.ExpectNoStream, "abc")
	for _, test := range []struct {
		expected int64
		hard     bool
		want     pb.OperationResult
	}{
		{1, false, messages.WrongExpectedVersion},
		{1, true, messages.WrongExpectedVersion},
		{2, false, messages.Success},
		{2, true, messages.Success},
		{2, false, messages.StreamDeleted},
		{2, true, messages.StreamDeleted},
	} {
		before := n.core.Store.Tip()
		m := p.delete("s", test.expected, test.hard)
		require.Equal(t, test.want, m.GetResult(), test)
		require.Nil(t, m.CurrentVersion)
		require.Equal(t, m.GetPreparePosition(), m.GetCommitPosition())
		if test.want == messages.Success {
			require.Equal(t, before.End, m.GetCommitPosition())
		} else {
			require.EqualValues(t, -1, m.GetCommitPosition())
			require.Equal(t, before, n.core.Store.Tip())
		}
	}
}

func TestDeletesWithMissingFields(t *testing.T) {
	p := run(t).peer(t)
	p.appended("s", core.ExpectNoStream, "a")
	a := p.call(messages.Of(messages.DeleteStream, &pb.DeleteStream{ExpectedVersion: proto.Int64(-2)}))
	require.Equal(t, messages.BadRequest, a.command)
	require.Equal(t, "Could not unwrap network package for command DeleteStream.\n", string(a.body))
	// A missing version means 0, and a missing flag a soft delete.
	require.Equal(t, messages.DeleteStreamCompleted, p.call(messages.Of(messages.DeleteStream, &pb.DeleteStream{EventStreamId: new("s")})).command)
	require.Equal(t, page{result: messages.ReadStreamNoStream, next: -1, last: 0, end: true}, p.forward("s", 0, 1))
}
