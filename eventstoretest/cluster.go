package eventstoretest

import (
	"context"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/server"
)

// ClusterServer is an embedded cluster for a test. Its methods are safe for concurrent use, and fail the test instead
// of returning errors.
type ClusterServer struct {
	*server.Cluster
	tb        testing.TB
	network   Network
	identity  *localcert.Identity // nil without TLS
	overGRPC  bool
	gossipTLS bool // is true if the nodes serve gossip over HTTPS instead of plain HTTP
}

// readyTimeout limits how long a test waits for the cluster to elect a leader or become ready.
const readyTimeout = time.Minute

// Cluster starts an embedded cluster and returns once a leader is elected and the other nodes follow it. This takes a
// second or two, or no real time in a synctest bubble with [InMemory]. Cluster never uses a real server, and clients
// connect to the nodes without a proxy. The cluster is closed when the test ends, after the clients from
// [ClusterServer.Client].
//
// The nodes are numbered from 0 to nodes-1. See [server.Cluster] for details.
func Cluster(tb testing.TB, nodes int, opts ...Option) *ClusterServer {
	tb.Helper()

	cfg := newConfig(opts)
	if cfg.external != nil && *cfg.external != "" {
		tb.Fatalf("eventstoretest: Cluster always starts embedded nodes; remove External, or use Run")
	}
	logIgnored(tb, "Cluster")

	s := &ClusterServer{tb: tb, network: cfg.network, overGRPC: cfg.overGRPC()}
	err := cfg.configureServer()
	if err != nil {
		tb.Fatalf("eventstoretest: %v", err)
	}

	if cfg.useTLS || cfg.server.Dialect.TLS {
		if s.identity, err = localcert.New(tb.TempDir()); err != nil {
			tb.Fatalf("eventstoretest: %v", err)
		}
		cfg.useIdentity(s.identity)
		s.gossipTLS = cfg.server.Dialect.TLS
	}

	if s.Cluster, err = server.StartCluster(nodes, cfg.server); err != nil {
		tb.Fatalf("eventstoretest: start the embedded cluster: %v", err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			tb.Errorf("eventstoretest: close the embedded cluster: %v", err)
		}
	})

	s.Ready()
	return s
}

// Ready waits until there is a leader, and all running nodes follow it and know about each other.
func (s *ClusterServer) Ready() {
	s.tb.Helper()
	ctx, cancel := context.WithTimeout(s.tb.Context(), readyTimeout)
	defer cancel()
	if err := s.WaitReady(ctx); err != nil {
		s.tb.Fatalf("eventstoretest: the cluster is not ready: %v", err)
	}
}

// Leader returns the number of the leader, waiting for an election if necessary.
func (s *ClusterServer) Leader() int {
	s.tb.Helper()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()

	for end := time.Now().Add(readyTimeout); ; <-ticker.C {
		if leader, ok := s.Cluster.Leader(); ok {
			return leader
		}
		if time.Now().After(end) {
			s.tb.Fatalf("eventstoretest: the cluster has no leader after %v", readyTimeout)
		}
	}
}

// Followers returns the numbers of all running nodes except the leader.
func (s *ClusterServer) Followers() (followers []int) {
	s.tb.Helper()
	leader := s.Leader()
	for id := range s.Nodes() {
		if id != leader && s.Runs(id) {
			followers = append(followers, id)
		}
	}
	return followers
}

// Kill stops a node as if its process had been killed.
func (s *ClusterServer) Kill(id int) { s.reportError(s.Cluster.Kill(id)) }

// Start restarts a node that is down.
func (s *ClusterServer) Start(id int) { s.reportError(s.Cluster.Start(id)) }

// Pause suspends a node until [ClusterServer.Resume], as SIGSTOP suspends a process.
func (s *ClusterServer) Pause(id int) { s.reportError(s.Cluster.Pause(id)) }

// Resume resumes a paused node.
func (s *ClusterServer) Resume(id int) { s.reportError(s.Cluster.Resume(id)) }

// Partition isolates the given nodes from the others until Heal is called. Clients can still reach every node.
func (s *ClusterServer) Partition(ids ...int) { s.reportError(s.Cluster.Partition(ids...)) }

// Elect makes a node the leader and waits until the nodes that can reach it know so. The old leader becomes a follower,
// and no acknowledged write is lost. See [server.Cluster.Elect].
func (s *ClusterServer) Elect(id int) {
	s.tb.Helper()
	ctx, cancel := context.WithTimeout(s.tb.Context(), readyTimeout)
	defer cancel()
	s.reportError(s.Cluster.Elect(ctx, id))
}

func (s *ClusterServer) reportError(err error) {
	s.tb.Helper()
	if err != nil {
		s.tb.Errorf("eventstoretest: %v", err)
	}
}

// URL returns a connection string that discovers the cluster through gossip. It includes the admin credentials.
func (s *ClusterServer) URL() string {
	_, seeds, _ := strings.Cut(s.Cluster.URL(), "://")
	if s.overGRPC {
		return embeddedOverGRPC(grpcScheme+"+discover", seeds, s.identity).String()
	}
	return s.target("gossip", seeds)
}

// AdminURL returns the same as [ClusterServer.URL]. It overrides [server.Cluster.AdminURL], whose connection string
// does not name the certificate of a cluster with TLS.
func (s *ClusterServer) AdminURL() string { return s.URL() }

// NodeURL returns the connection string of one node, with the admin credentials. By default, a client that connects to
// a follower is redirected to the leader on its first read or write. To stay on the follower, use
// eventstore.WithRequireLeader(false).
func (s *ClusterServer) NodeURL(id int) string {
	s.tb.Helper()
	if n := s.Nodes(); id < 0 || id >= n {
		s.tb.Fatalf("eventstoretest: %v: %d, in a cluster with nodes 0 to %d", server.ErrNoNode, id, n-1)
	}

	if s.overGRPC {
		_, host, _ := strings.Cut(s.HTTPURL(id), "://")
		return embeddedOverGRPC(grpcScheme, host, s.identity).String()
	}

	address := s.Cluster.NodeURL(id)
	if s.identity != nil && !s.gossipTLS {
		address = s.SecureURL(id)
	}
	scheme, host, _ := strings.Cut(address, "://")
	return s.target(scheme, host)
}

// target builds a connection string with the admin credentials and the cluster's TLS settings.
func (s *ClusterServer) target(scheme, host string) string {
	u := url.URL{Scheme: scheme, User: url.UserPassword("admin", "changeit"), Host: host}
	if s.identity != nil {
		query := url.Values{"tlsCA": {s.identity.CAFile}}
		if scheme == "gossip" {
			query.Set("tls", "true")
			if !s.gossipTLS {
				query.Set("gossip", "http")
			}
		}
		u.RawQuery = query.Encode()
	}
	return u.String()
}

// Dial connects to an address over the cluster's network.
func (s *ClusterServer) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return s.network.Dial(ctx, network, addr)
}

// Client returns a client that is connected to [ClusterServer.URL] and is closed when the test ends, before the
// cluster. opts override the options that Client sets itself. If the client cannot connect, Client calls tb.Fatal.
func (s *ClusterServer) Client(tb testing.TB, opts ...eventstore.Option) *eventstore.Client {
	tb.Helper()
	return connect(tb, s.Dial, s.URL(), opts)
}

// ClientOf is like [ClusterServer.Client], but connects to NodeURL(id).
func (s *ClusterServer) ClientOf(tb testing.TB, id int, opts ...eventstore.Option) *eventstore.Client {
	tb.Helper()
	return connect(tb, s.Dial, s.NodeURL(id), opts)
}
