package grpcapi_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/server"
)

func TestCredentialsAreCheckedBeforeTheMethod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := start(t, server.Config{})
		require.Equal(t, rpc.Unimplemented, c.call("no.Such/Method", nil, &rpcpb.Empty{}).code)
		require.Equal(t, rpc.Unauthenticated, c.as("admin", "wrong").call("no.Such/Method", nil, &rpcpb.Empty{}).code)
		require.Equal(t, rpc.Unimplemented, c.with("Authorization", "Bearer x").call("no.Such/Method", nil, &rpcpb.Empty{}).code)
	})
}
