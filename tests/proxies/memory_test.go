package proxies_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// startServer starts a server like 26.1. It returns its HTTP address, and a client that uses no proxy.
func startServer(t *testing.T, cfg server.Config, opts ...eventstore.Option) (string, *eventstore.Client) {
	t.Helper()
	cfg.Dialect = server.Dialect261()
	cfg.Dialect.TLS = cfg.TLS != nil
	srv, err := server.Start(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	direct, err := eventstore.Connect(t.Context(), srv.AdminURL(), opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, direct.Close()) })
	_, addr, _ := strings.Cut(srv.HTTPURL(), "://")
	return addr, direct
}

func TestBehindAProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New()
		addr, direct := startServer(t, server.Config{Listen: network.Listen}, eventstore.WithDialer(network.Dial))
		p := grpcproxy.Start(t, network.Dial, addr, grpcproxy.Strict)
		runApplication(t, direct, p.Reload, testenv.ByLane(2, 8), 14*time.Second, "kurrentdb://admin:changeit@db.example:2113?tls=false", eventstore.WithDialer(p.Dial))
	})
}
