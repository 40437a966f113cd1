// Package devserver implements the server behind eventstore dev: an embedded server or cluster with the settings that
// most tests want, plus HTTP routes that inject faults.
package devserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/gate"
	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/server"
)

// Configure enables system projections and streams over HTTP, and selects the latest dialect unless cfg already has
// one. With useTLS, the server uses TLS on every port and checks permissions, and the caller must add a certificate.
// Otherwise it does neither.
func Configure(cfg *server.Config, useTLS bool) {
	if cfg.Dialect == (server.Dialect{}) {
		names := server.DialectNames()
		cfg.Dialect, _ = server.ParseDialect(names[len(names)-1]) // a built-in name always parses
	}
	if cfg.HTTP == server.Off { // gRPC is served on the HTTP port, so that port must be enabled
		cfg.HTTP = ""
	}
	cfg.Dialect.TLS = useTLS
	cfg.NoAuth = cfg.NoAuth || !useTLS
	cfg.Projections = true
	cfg.EnableAtomPubOverHTTP = true
}

// hostWithTLS is the host name that a server with TLS advertises in its connection string and gossip. We avoid an IP
// address, because the official Node.js client cannot use one with TLS.
const hostWithTLS = "localhost"

// Config holds the flags of eventstore dev.
type Config struct {
	Port    *int           // the gRPC and HTTP port; 0 picks a free port, and nil prefers the default port
	Cluster int            // the number of nodes; 0 is a single server
	Dialect server.Dialect // the server version to imitate; the zero value is the newest
	TLS     bool
	DB      string
	Faults  bool // whether Routes will be served; if so, shutting down a single server does not close Done

	Logger *slog.Logger                                     // may be nil
	Listen func(network, addr string) (net.Listener, error) // the default is net.Listen
}

// Server is a running server or cluster. Its addresses never change. Its methods are safe for concurrent use.
type Server struct {
	cfg         Config
	server      server.Config
	identity    *localcert.Identity // nil without TLS
	certDir     string              // the temporary directory that holds the certificate
	addresses   []string            // each node's address for gRPC and HTTP
	connections *gate.Gate
	done        <-chan struct{}

	// mu serializes changes to the nodes and the faults. Only a server reset holds it while waiting for an election.
	mu                   lock
	nodes                nodes
	projections, indexes delay
	paused, isolated     map[int]bool // which nodes have each fault, keyed by node ID
	closed               bool
}

// lock is a mutex made from a channel, so that it works in tests with a fake clock. A goroutine blocked on a sync.Mutex
// stops that clock, which would deadlock if the lock's holder is waiting for a timer.
type lock chan struct{}

func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }

// Start starts a server and returns once it accepts appends. Call Close to stop it.
func Start(ctx context.Context, cfg Config) (_ *Server, err error) {
	if cfg.Listen == nil {
		cfg.Listen = net.Listen
	}

	s := &Server{cfg: cfg, connections: gate.New(), mu: make(lock, 1), paused: make(map[int]bool), isolated: make(map[int]bool)}
	s.server = server.Config{
		Dialect: cfg.Dialect,
		DB:      cfg.DB,
		Logger:  cfg.Logger,
		Listen:  s.connections.Listen(withPortErrors(cfg.Listen)),
	}
	Configure(&s.server, cfg.TLS)
	defer func() {
		if err != nil {
			err = errors.Join(err, s.Close())
		}
	}()

	if cfg.TLS {
		if s.certDir, err = os.MkdirTemp("", "eventstore-dev-"); err != nil {
			return nil, fmt.Errorf("generate a certificate: %w", err)
		}
		if s.identity, err = localcert.New(s.certDir); err != nil {
			return nil, fmt.Errorf("generate a certificate: %w", err)
		}
		s.server.TLS = s.identity.Server
		s.server.AdvertiseHost = hostWithTLS
	}

	if err := s.startOnFreePorts(); err != nil { //nolint:contextcheck // it does not wait
		return nil, err
	}
	if !cfg.Faults {
		s.done = s.nodes.Done()
	}
	if err := s.nodes.WaitReady(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// startNodes starts a fresh server or cluster and stores it in s.nodes. On failure, s.nodes is unchanged.
func (s *Server) startNodes() error {
	started, err := startNodes(s.cfg.Cluster, s.server)
	if err != nil {
		return err
	}
	s.nodes = started
	return nil
}

// ConnectionString returns the connection string for official clients and for eventstore.Connect.
func (s *Server) ConnectionString() string {
	hosts := strings.Join(s.addresses, ",")
	if s.identity == nil {
		return target.ForOfficialClients(nil, hosts, target.TLS{})
	}
	hosts = strings.ReplaceAll(hosts, loopbackIP, hostWithTLS)
	return target.ForOfficialClients(url.UserPassword("admin", "changeit"), hosts, target.TLS{On: true, CA: s.identity.CAFile})
}

// TCPConnectionString returns the connection string for the TCP protocol of the first node, and whether its port is the
// standard one.
func (s *Server) TCPConnectionString() (text string, isStandard bool) {
	u := url.URL{Scheme: "tcp", Host: s.server.TCP}
	if s.identity != nil {
		u.Scheme = "tls"
		u.User = url.UserPassword("admin", "changeit")
		u.RawQuery = url.Values{"tlsCA": {s.identity.CAFile}}.Encode()
	}
	return u.String(), s.server.TCP == loopback(standardTCPPort)
}

// Address returns the address of the first node for gRPC and HTTP, such as 127.0.0.1:2113.
func (s *Server) Address() string { return s.addresses[0] }

// LeaderURL returns the address of the HTTP API of the leader, or of the first node while there is no leader.
func (s *Server) LeaderURL() string {
	leader, _ := s.current().Leader()
	if s.identity == nil {
		return "http://" + s.addresses[leader]
	}
	return "https://" + s.addresses[leader] + "?" + url.Values{"tlsCA": {s.identity.CAFile}}.Encode()
}

// current returns the server or cluster that is in use now. Each reset replaces it.
func (s *Server) current() nodes {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nodes
}

// Done returns a channel that is closed when a client shuts down a standalone server, unless Config.Faults is set.
func (s *Server) Done() <-chan struct{} { return s.done }

// Close stops the nodes and removes the certificate.
func (s *Server) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return errors.Join(s.closeNodes(), os.RemoveAll(s.certDir))
}

// closeNodes clears all injected faults and stops the nodes. The caller must hold s.mu.
func (s *Server) closeNodes() (err error) {
	// Disconnect the clients before unblocking traffic. Otherwise, the requests that were stuck would go through.
	s.connections.Cut()
	s.connections.Open()
	s.projections.remove()
	s.indexes.remove()
	clear(s.paused)
	clear(s.isolated)

	if s.nodes != nil {
		err = s.nodes.Close()
	}
	return err
}
