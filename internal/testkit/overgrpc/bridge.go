package overgrpc

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// Bridge returns a connection for TCP frames to a node with a target kurrentdb://. It is closed when the
// test ends.
func Bridge(
	ctx context.Context, tb testing.TB, node string, dial func(ctx context.Context, network, addr string) (net.Conn, error),
) (net.Conn, error) {
	tb.Helper()
	parsed, err := target.Parse(node)
	if err != nil {
		return nil, err
	}
	cfg := bridge.Config{Addr: parsed.Addr, Dial: dial, Timeout: time.Minute, PingInterval: time.Minute, PingTimeout: time.Minute}
	var settings target.Options
	if parsed.Apply(&settings); settings.TargetTLS.On {
		if cfg.TLS, err = settings.TargetTLS.Config(); err != nil {
			return nil, err
		}
	}
	b, err := bridge.Dial(ctx, cfg)
	if err != nil {
		return nil, err
	}
	client, served := memnet.Pipe()
	var serving sync.WaitGroup
	serving.Go(func() { _ = b.Serve(served) }) //nolint:contextcheck // it ends with its connection
	tb.Cleanup(func() {
		_ = client.Close()
		serving.Wait()
	})
	return client, nil
}
