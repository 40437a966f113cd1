package interop_test

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/cli/gateway"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
)

// TestNodeClientThroughTheGateway leaves out four scenarios. "transaction" cannot work. The others expect a 4.1 server:
// newer ones refuse "delete a missing stream", and send a position for the repeats in "idempotent writes" and "reconnect".
func TestNodeClientThroughTheGateway(t *testing.T) {
	t.Parallel()
	scenarios := []string{
		"connect", "write", "event fields", "read one event", "read pages", "soft delete", "hard delete", "metadata",
		"persistent subscription", "read all", "wrong password", "no transactions",
	}
	slow := []string{"live subscription", "catch-up subscription", "pipelined writes", "large event", "idle", "restarts"}
	scenarios = append(scenarios, testenv.ByLane(nil, slow)...)
	runThroughGateway(t, newScript(t), nil, scenarios...)
}

func TestNodeClientDiscoversTheGateway(t *testing.T) {
	t.Parallel()
	s := newScript(t)
	gossip, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	_, port, err := net.SplitHostPort(gossip.Addr().String())
	require.NoError(t, err)
	s.command = append(s.command, "--gossip", port)
	runThroughGateway(t, s, gossip, "discovery")
}

func TestGesclientThroughTheGateway(t *testing.T) {
	testenv.FullLaneOnly(t)
	t.Parallel()
	const folder = "../../../bench/gesclient/scenarios"
	_, err := os.ReadFile(folder + "/main.go") // so that go test does not use a cached result after it has changed
	require.NoError(t, err)
	program := filepath.Join(t.TempDir(), "scenarios")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-C", folder, "-o", program).CombinedOutput()
	require.NoError(t, err, "%s", out)
	runThroughGateway(t, &script{command: []string{program}}, nil, "hard delete", "follow all", "restarts")
}

// runThroughGateway closes gossip, which may be nil.
func runThroughGateway(t *testing.T, s *script, gossip net.Listener, scenarios ...string) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	b := &bothSides{port: &port{TCPListener: l}, gossip: gossip, network: memnet.New(), db: testenv.ByLane("", t.TempDir())}
	require.NoError(t, b.startServer())
	defer func() { require.NoError(t, b.server.Close()) }()
	require.NoError(t, b.startGateway())
	defer func() { require.NoError(t, b.stopGateway()) }()

	r, err := s.run(t.Context(), scriptTime, "tcp://admin:changeit@"+l.Addr().String(), b.serve, scenarios...)
	require.NoError(t, err)
	for _, res := range r.results {
		t.Run(res.Name, func(t *testing.T) {
			t.Logf("%d ms, %s", res.MS, res.Details)
			require.True(t, res.OK, res.Error)
		})
	}
	require.Empty(t, r.problems, "standard error: %s", r.stderr)
}

// bothSides is a gateway and its server, which can restart.
type bothSides struct {
	port        *port
	gossip      net.Listener    // only for a gateway that does not restart
	network     *memnet.Network // between the two
	db          string
	server      *server.Server
	stopGateway func() error
}

func (b *bothSides) startServer() (err error) {
	b.server, err = server.Start(server.Config{Listen: b.network.Listen, HTTP: "127.0.0.1:2113", DB: b.db})
	return err
}

func (b *bothSides) startGateway() error {
	g, err := gateway.New(gateway.Config{
		Target: "kurrentdb://127.0.0.1:2113?tls=false&keepAliveTimeout=-1&defaultDeadline=60000", Dial: b.network.Dial,
		MaxConnections: 100, MaxSubscriptions: 100, Gossip: b.gossip,
	})
	if err = errors.Join(err, b.port.SetDeadline(time.Time{})); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1) // has room for the result
	go func() { ended <- g.Serve(ctx, b.port) }()
	b.stopGateway = func() error {
		cancel()
		return <-ended
	}
	return nil
}

// serve handles a request of a script.
func (b *bothSides) serve(what string) error {
	switch what {
	case "restart the server":
		return errors.Join(b.server.Close(), b.startServer())
	case "restart the gateway":
		return errors.Join(b.stopGateway(), b.startGateway())
	case "cut all connections": // as when the gateway is killed
		b.port.cut()
		return nil
	}
	return errors.New("unknown request")
}

// port is a listener that the next gateway can use again. Another process could take a port that is closed.
type port struct {
	*net.TCPListener
	mu       sync.Mutex
	accepted []net.Conn
}

func (p *port) Accept() (net.Conn, error) {
	nc, err := p.TCPListener.Accept()
	if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.accepted = append(p.accepted, nc)
	}
	return nc, err
}

// Close only ends Accept.
func (p *port) Close() error { return p.SetDeadline(time.Unix(1, 0)) }

func (p *port) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, nc := range p.accepted {
		_ = nc.Close()
	}
}
