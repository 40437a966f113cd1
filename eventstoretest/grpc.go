package eventstoretest

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// NoAuth disables authentication and authorization in the embedded server; see NoAuth in [server.Config]. Official
// clients need it unless you use [TLS], because they send no credentials without TLS. It has no effect on a real
// server.
func NoAuth() Option { return option(func(c *config) { c.noAuth = true }) }

// GRPCURL returns a gRPC connection string for [eventstore.Connect] and for official clients, such as
// kurrentdb://admin:changeit@127.0.0.1:49152?tls=false. With the [TLS] option, it names the certificate to trust.
// Without TLS, official clients send no credentials, so use [NoAuth].
//
// Connections go through the proxy, which forwards their bytes unchanged, so Cut, Pause, Refuse and SlowReads work but
// Intercept does not. With a real server, the proxy forwards to GOEVENTSTORE_TEST_HTTP, and the connection string
// enables TLS if that is an https:// URL. GRPCURL fails the test immediately if [Server.HTTPURL] is empty.
func (s *Server) GRPCURL() string {
	s.tb.Helper()
	text, err := s.grpc()
	if err != nil {
		s.tb.Fatalf("eventstoretest: %v", err)
	}
	return text
}

// openGRPC opens a port of the proxy that leads to the HTTP port of the server, and returns its target.
func (s *Server) openGRPC() (string, error) {
	web, err := url.Parse(s.http)
	if err != nil || web.Host == "" {
		return "", fmt.Errorf("gRPC needs the HTTP address of the server, got %q; for a real server, set %s", s.http, testenv.HTTP)
	}
	at := &port{server: upstream{addr: net.JoinHostPort(web.Hostname(), cmp.Or(web.Port(), "2113"))}, raw: true}
	if err := s.proxy.open(at); err != nil {
		return "", fmt.Errorf("start the proxy for gRPC: %w", err)
	}
	useTLS := web.Scheme == "https" || s.Embedded() && s.identity != nil
	return target.ForOfficialClients(s.direct.User, at.addr, useTLS, cmp.Or(web.Query().Get("tlsCA"), s.direct.Query().Get("tlsCA"))), nil
}

// GRPCURL returns the cluster's connection string for official clients, which discover the leader through gossip. With
// the [TLS] option, it names the certificate to trust. Without TLS, official clients send no credentials, so use
// [NoAuth].
func (s *ClusterServer) GRPCURL() string {
	_, seeds, _ := strings.Cut(s.Cluster.URL(), "://")
	ca := ""
	if s.identity != nil {
		ca = s.identity.CAFile
	}
	return target.ForOfficialClients(url.UserPassword("admin", "changeit"), seeds, s.identity != nil, ca)
}
