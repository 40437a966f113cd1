package tcp

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

func pong(t *testing.T) []byte {
	t.Helper()
	b, err := messages.AppendFrame(nil, messages.ID{1}, nil, messages.Raw(messages.Pong, nil))
	require.NoError(t, err)
	return b
}

// TestManyPendingFrames checks the limit for the number of frames. Frames that are being written do not count, because
// a client may have read them and asked for more.
func TestManyPendingFrames(t *testing.T) {
	o := newOutput(core.Generation41)
	f := pong(t)
	for range maxPendingFrames + 1 {
		require.NoError(t, o.send(f))
	}
	require.ErrorIs(t, o.send(f), errSlowReader)
	require.ErrorIs(t, o.sendUrgent(messages.HeartbeatRequest, messages.ID{1}), errSlowReader)
	var b batch
	require.True(t, o.takeBatch(&b))
	require.NoError(t, o.sendOwned(make([]byte, maxPendingBytes+1)))
	require.ErrorIs(t, o.send(f), errSlowReader)
	o.recycleBatch(&b)
	require.ErrorIs(t, o.send(f), errSlowReader, "what waits is still there")
	require.True(t, o.takeBatch(&b))
	require.NoError(t, o.send(f), "all of it is under way")
}

// TestHeartbeatsOvertake checks that the reply to a heartbeat is written before other frames.
func TestHeartbeatsOvertake(t *testing.T) {
	o := newOutput(core.Generation41)
	require.NoError(t, o.send(pong(t)))
	require.NoError(t, o.sendUrgent(messages.HeartbeatResponse, messages.ID{2}))
	var b batch
	require.True(t, o.takeBatch(&b))
	c := &session{server: &Server{dialect: new(core.Rules)}}
	client, srv := memnet.Pipe()
	c.conn = srv
	require.NoError(t, c.write(&b))
	require.NoError(t, srv.Close())
	r := messages.NewReader(client, 64)
	first, err := r.Next()
	require.NoError(t, err)
	require.Equal(t, messages.HeartbeatResponse, first.Command)
	second, err := r.Next()
	require.NoError(t, err)
	require.Equal(t, messages.Pong, second.Command)
}

// TestWriteQuota checks the limit for the requests of a session that are with the writer. The first request may
// have any size.
func TestWriteQuota(t *testing.T) {
	o := newOutput(core.Generation41)
	require.True(t, o.reserveQuota(maxQuotaBytes+1))
	require.False(t, o.reserveQuota(1))
	require.NoError(t, o.sendReplies(nil, 1, maxQuotaBytes+1))
	<-o.quotaFreed
	for range maxQuotaRequests {
		require.True(t, o.reserveQuota(0))
	}
	require.False(t, o.reserveQuota(0))
}
