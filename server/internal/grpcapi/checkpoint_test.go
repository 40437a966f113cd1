package grpcapi

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

func cursorAt(checkpoint store.Position, now time.Time, kurrent bool) *logCursor {
	node := &core.Node{Dialect: &core.Rules{Kurrent: kurrent}, Now: func() time.Time { return now }}
	return &logCursor{readCall: &readCall{call: &call{Server: &Server{Config: Config{Node: node}}}}, checkpoint: checkpoint}
}

func TestACheckpointHasTheBytesOfGeneratedCode(t *testing.T) {
	t.Parallel()
	for _, position := range []store.Position{{}, {Commit: 168}, {Commit: math.MaxInt64, Prepare: 1}, endOfAll} {
		for _, now := range []time.Time{time.Unix(0, 0), time.Unix(-1, 999_999_999), time.Unix(1<<32, 0)} {
			for _, kurrent := range []bool{false, true} {
				s := cursorAt(position, now, kurrent)
				s.addCheckpoint()
				checkpoint := &rpcpb.ReadReply_Checkpoint{Commit: uint64(position.Commit), Prepare: uint64(position.Prepare), Time: s.noticeTime()}
				want, err := rpc.AppendMessage(nil, &rpcpb.ReadReply{Content: &rpcpb.ReadReply_Checkpoint_{Checkpoint: checkpoint}})
				require.NoError(t, err)
				require.Equal(t, want, s.out)
			}
		}
	}
}

func TestAllocCheckpoint(t *testing.T) {
	s := cursorAt(endOfAll, time.Unix(-1, 1), true)
	require.Zero(t, testing.AllocsPerRun(10, func() {
		s.out = s.out[:0]
		s.addCheckpoint()
	}))
}
