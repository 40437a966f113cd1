package conformance_test

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/bridge"
	targets "github.com/goeventstore/eventstore/internal/target"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// dialBridge returns a connection for TCP frames to a server that is reached over gRPC.
func dialBridge(ctx context.Context, tb testing.TB, srv dialer) net.Conn {
	tb.Helper()
	parsed, err := targets.Parse(srv.DirectURL())
	require.NoError(tb, err)
	cfg := bridge.Config{Addr: parsed.Addr, Dial: srv.Dial, Timeout: testTimeout, PingInterval: testTimeout, PingTimeout: testTimeout}
	var settings targets.Options
	if parsed.Apply(&settings); settings.TargetTLS.On {
		cfg.TLS, err = settings.TargetTLS.Config()
		require.NoError(tb, err)
	}
	b, err := bridge.Dial(ctx, cfg)
	require.NoError(tb, err)
	client, served := memnet.Pipe()
	var serving sync.WaitGroup
	serving.Go(func() { _ = b.Serve(served) }) // the peer notices the end
	tb.Cleanup(serving.Wait)
	return client
}
