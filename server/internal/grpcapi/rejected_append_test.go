package grpcapi_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server"
)

// answered reports whether the server has replied when it has nothing more to do.
func (o *openCall) answered() bool {
	synctest.Wait()
	select {
	case <-o.started:
		return true
	default:
		return false
	}
}

func TestARejectedAppendIsAnsweredAfterItsRequests(t *testing.T) {
	t.Parallel()
	withStreams(t, server.Config{MaxAppendSize: 1}, func(t *testing.T, c streamsClient) {
		requests := c.writeRequests("$secret", "any{}", proposed(2, "t", "{}"))
		for code, user := range map[rpc.Code]*client{
			rpc.PermissionDenied: c.as("", ""), rpc.Unauthenticated: c.as("admin", "wrong"), rpc.InvalidArgument: c.client,
		} {
			o := user.open(streamsService+"Append", requests...)
			require.False(t, o.answered())
			o.closeSend()
			require.True(t, o.answered())
			require.False(t, o.receive(nil))
			require.Equal(t, code, o.status().code)
		}

		slow := c.as("", "").open(streamsService+"Append", requests...)
		time.Sleep(time.Second)
		require.True(t, slow.answered())
		require.False(t, slow.receive(nil))
		require.Equal(t, rpc.PermissionDenied, slow.status().code)

		large := c.as("", "").open(streamsService+"Append", c.writeRequests("$secret", "any{}", proposed(17, "t", strings.Repeat("x", 1<<20)))...)
		require.True(t, large.answered())
	})
}
