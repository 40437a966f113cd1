package followers

import (
	"context"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/server"
)

// network is used by the server to listen and by the followers to connect.
type network interface {
	Listen(network, addr string) (net.Listener, error)
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
}

// host starts the server, and restarts it.
type host struct {
	network
	cfg server.Config
	srv *server.Server
	url string
}

// startServer starts a server without events. It keeps its log on disk if the plan restarts it.
func (r *Run) startServer(n network) {
	r.T.Helper()
	r.host = &host{network: n, cfg: server.Config{
		TCP: "127.0.0.1:0", HTTP: server.Off, Projections: r.source.projections, Listen: n.Listen,
		Dialect: server.Dialect{Filtered: r.seed%2 == 0},
	}}
	for _, d := range r.steps {
		if d.kind == restart {
			r.host.cfg.DB = r.T.TempDir()
		}
	}
	if overgrpc.Embedded() {
		r.host.cfg.Dialect = server.Dialect{}
		require.NoError(r.T, overgrpc.Configure(&r.host.cfg))
	}
	var err error
	r.host.srv, err = server.Start(r.host.cfg)
	require.NoError(r.T, err)
	at, err := url.Parse(r.host.srv.URL())
	require.NoError(r.T, err)
	r.host.cfg.TCP = at.Host
	if overgrpc.Embedded() {
		r.host.cfg.HTTP = strings.TrimPrefix(r.host.srv.HTTPURL(), "http://")
		at = &url.URL{Scheme: "kurrentdb", Host: r.host.cfg.HTTP, RawQuery: "tls=false"}
	}
	at.User = url.UserPassword("admin", "changeit")
	r.host.url = at.String()
}

// restart stops the server and starts one with the same log. The clients only see that their connections are closed.
func (r *Run) restart(down time.Duration) {
	if err := r.host.srv.Close(); err != nil {
		r.problem("close the server: %v", err)
	}
	time.Sleep(down)
	var err error
	if r.host.srv, err = server.Start(r.host.cfg); err != nil {
		r.T.Fatal(err) // the test cannot continue without a server
	}
}
