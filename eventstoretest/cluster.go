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

// ClusterServer is an embedded cluster. Its methods are safe for concurrent use. If a method cannot do what it
// should, the test fails.
type ClusterServer struct {
	*server.Cluster
	tb        testing.TB
	network   Network
	identity  *localcert.Identity // nil without TLS
	overGRPC  bool
	gossipTLS bool // also over HTTP
}

// readyTime is how long Ready, Leader and Elect wait.
const readyTime = time.Minute

// Cluster starts an embedded cluster, and returns when one node is the leader and the others follow it. This takes a
// second or two, but no time in a bubble with InMemory. It never uses a real server. The cluster ends with
// the test, after the clients that ClusterServer.Client has made. Clients connect to the nodes without a proxy.
//
// The nodes have the numbers 0 to nodes-1. See server.Cluster.
func Cluster(tb testing.TB, nodes int, opts ...Option) *ClusterServer {
	tb.Helper()
	cfg := config{network: loopback{}}
	for _, o := range opts {
		o.apply(&cfg)
	}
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

// Ready waits until one node is the leader, and all running nodes follow it and know each other.
func (s *ClusterServer) Ready() {
	s.tb.Helper()
	ctx, cancel := context.WithTimeout(s.tb.Context(), readyTime)
	defer cancel()
	if err := s.WaitReady(ctx); err != nil {
		s.tb.Fatalf("eventstoretest: the cluster is not ready: %v", err)
	}
}

// Leader returns the number of the leader. It waits until there is one.
func (s *ClusterServer) Leader() int {
	s.tb.Helper()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for end := time.Now().Add(readyTime); ; <-ticker.C {
		if leader, ok := s.Cluster.Leader(); ok {
			return leader
		}
		if time.Now().After(end) {
			s.tb.Fatalf("eventstoretest: the cluster has no leader after %v", readyTime)
		}
	}
}

// Followers returns the numbers of the other running nodes.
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

// Kill ends a node as if its process was killed.
func (s *ClusterServer) Kill(id int) { s.reportError(s.Cluster.Kill(id)) }

// Start starts a node that does not run.
func (s *ClusterServer) Start(id int) { s.reportError(s.Cluster.Start(id)) }

// Pause suspends a node until Resume is called, as SIGSTOP does with a process.
func (s *ClusterServer) Pause(id int) { s.reportError(s.Cluster.Pause(id)) }

// Resume ends a Pause.
func (s *ClusterServer) Resume(id int) { s.reportError(s.Cluster.Resume(id)) }

// Partition disconnects these nodes from the other nodes until Heal is called. Clients can still connect to all of
// them.
func (s *ClusterServer) Partition(ids ...int) { s.reportError(s.Cluster.Partition(ids...)) }

// Elect makes a node the leader, and waits until the nodes that can reach it know that. The old leader becomes a
// follower, and no confirmed write is lost. See server.Cluster.Elect.
func (s *ClusterServer) Elect(id int) {
	s.tb.Helper()
	ctx, cancel := context.WithTimeout(s.tb.Context(), readyTime)
	defer cancel()
	s.reportError(s.Cluster.Elect(ctx, id))
}

func (s *ClusterServer) reportError(err error) {
	s.tb.Helper()
	if err != nil {
		s.tb.Errorf("eventstoretest: %v", err)
	}
}

// URL returns the target of the cluster, which is found through the gossip of its nodes. It has the credentials of
// the administrator.
func (s *ClusterServer) URL() string {
	_, seeds, _ := strings.Cut(s.Cluster.URL(), "://")
	if s.overGRPC {
		return embeddedOverGRPC(grpcScheme+"+discover", seeds, s.identity).String()
	}
	return s.target("gossip", seeds)
}

// AdminURL is URL. It replaces the method of server.Cluster, whose target lacks the certificate of a cluster with TLS.
func (s *ClusterServer) AdminURL() string { return s.URL() }

// NodeURL returns the target of one node, with the same credentials. By default, a client of a follower moves to the
// leader with its first read or write. To stay at the follower, use eventstore.WithRequireLeader(false).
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

// Dial connects to an address over the network of the cluster.
func (s *ClusterServer) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return s.network.Dial(ctx, network, addr)
}

// Client returns a client that is connected to URL. It is closed when the test ends, before the cluster. The options
// are applied after those that Client sets itself. If the client cannot connect, the test fails and ends.
func (s *ClusterServer) Client(tb testing.TB, opts ...eventstore.Option) *eventstore.Client {
	tb.Helper()
	return connect(tb, s.Dial, s.URL(), opts)
}

// ClientOf returns a client that is connected to NodeURL(id). Otherwise it is like Client.
func (s *ClusterServer) ClientOf(tb testing.TB, id int, opts ...eventstore.Option) *eventstore.Client {
	tb.Helper()
	return connect(tb, s.Dial, s.NodeURL(id), opts)
}
