package chief_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
)

// revisions returns the balances after all revisions from a number on, with requests for two of them.
func (n *node) revisions(id string, from uint32) (balances []int64) {
	n.t.Helper()
	for {
		r, err := n.history.ListRevisions(n.t.Context(), &chiefpb.ListRevisionsRequest{EntityId: id, FromRevision: from, Limit: 2})
		require.NoError(n.t, err)
		require.LessOrEqual(n.t, len(r.GetRevisions()), 2)
		for _, revision := range r.GetRevisions() {
			require.Equal(n.t, int64(1), balanceOf(revision.GetEvent()))
			balances = append(balances, balanceOf(revision.GetState()))
		}
		if from = r.GetNextRevision(); from == 0 {
			return balances
		}
	}
}

func TestHistory(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{})
	require.Empty(t, n.revisions("7", 0))
	n.ok("7", "1 1 1 1")
	last := n.ok("7", "1")
	require.Equal(t, []int64{1, 2, 3, 4, 5}, n.revisions("7", 0))
	require.Equal(t, []int64{4, 5}, n.revisions("7", 4))
	require.Empty(t, n.revisions("7", 6))

	at := func(revision uint32) (*chiefpb.Revision, error) {
		r, err := n.history.GetRevision(t.Context(), &chiefpb.GetRevisionRequest{
			EntityId: "7", At: &chiefpb.GetRevisionRequest_RevisionNumber{RevisionNumber: revision},
		})
		return r.GetRevision(), err
	}
	r, err := at(5)
	require.NoError(t, err)
	require.True(t, proto.Equal(last.GetState(), r.GetState()))
	require.Equal(t, last.GetMeta().GetRevisionDate().AsTime(), r.GetMeta().GetRevisionDate().AsTime())
	require.NoError(t, es.TruncateBefore(t.Context(), "bank-7", 2))
	require.Equal(t, []int64{3, 4, 5}, n.revisions("7", 0))
	for _, revision := range []uint32{0, 2, 6, math.MaxUint32} {
		_, err = at(revision)
		requireStatus(t, err, codes.NotFound, "event not found")
	}
	_, err = n.history.GetRevision(t.Context(), &chiefpb.GetRevisionRequest{EntityId: "7"})
	requireStatus(t, err, codes.InvalidArgument, "needs a revision number or a time")
	_, err = n.history.ListRevisions(t.Context(), &chiefpb.ListRevisionsRequest{})
	requireStatus(t, err, codes.InvalidArgument, "empty entity ID")
}

func TestTheStateAtATime(t *testing.T) {
	es := run(t).Client(t)
	n := start(t, es, chief.Config{})
	const first, count = 1_700_000_000, 20 // one revision every ten seconds
	at := func(seconds int64) (*chiefpb.GetRevisionResponse, error) {
		return n.history.GetRevision(t.Context(), &chiefpb.GetRevisionRequest{
			EntityId: "7", At: &chiefpb.GetRevisionRequest_Time{Time: &timestamppb.Timestamp{Seconds: seconds}},
		})
	}
	_, err := at(first)
	requireStatus(t, err, codes.NotFound, "has no revision at or before 2023")
	var events []eventstore.EventData
	for i := range int64(count) {
		data, err := proto.Marshal(&chiefpb.StoredEvent{
			Event: one, ResultingState: pack(wrapperspb.Int64(i)), Format: 1,
			Meta: &chiefpb.MetaData{RevisionDate: &timestamppb.Timestamp{Seconds: first + 10*i}},
		})
		require.NoError(t, err)
		events = append(events, eventstore.EventData{Type: "t", Data: data})
	}
	_, err = es.Append(t.Context(), "bank-7", eventstore.NoStream, events)
	require.NoError(t, err)
	_, err = at(first - 1)
	requireStatus(t, err, codes.NotFound, "has no revision at or before 2023")
	for second := range int64(10 * count) {
		r, err := at(first + second)
		require.NoError(t, err)
		require.Equal(t, second/10, balanceOf(r.GetRevision().GetState()))
	}
	r, err := n.service.AtTime(t.Context(), "7", time.Now())
	require.NoError(t, err)
	require.Equal(t, uint32(count), r.GetMeta().GetRevisionNumber())
	_, err = at(math.MaxInt64)
	requireStatus(t, err, codes.InvalidArgument, "timestamp")
}

// Most clients accept responses of at most 4 MiB.
func TestAHistoryWithLargeStates(t *testing.T) {
	large := pack(wrapperspb.Bytes(make([]byte, 1<<20)))
	n := start(t, run(t).Client(t), chief.Config{Writer: writer{events: []*anypb.Any{one, one, one, one}, state: large}})
	n.ok("7", "")
	r, err := n.history.ListRevisions(t.Context(), &chiefpb.ListRevisionsRequest{EntityId: "7"})
	require.NoError(t, err)
	require.Len(t, r.GetRevisions(), 2)
	require.Equal(t, uint32(3), r.GetNextRevision())
	count := 0
	for _, err := range n.service.History(t.Context(), "7", 0) {
		require.NoError(t, err)
		count++
	}
	require.Equal(t, 4, count)
}
