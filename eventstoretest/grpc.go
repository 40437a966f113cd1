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

// NoAuth switches the rights of the embedded server off; see server.Config.NoAuth. Official clients need it without the
// option TLS, because they send no login then. It does not change a real server.
func NoAuth() Option { return option(func(c *config) { c.noAuth = true }) }

// GRPCURL returns the target for gRPC, for eventstore.Connect and for official clients, such as
// kurrentdb://admin:changeit@127.0.0.1:49152?tls=false. With the option TLS, it names the certificate to trust. Without
// TLS, official clients send no login, so use the option NoAuth.
//
// It leads through the proxy, which forwards the bytes unchanged. Cut, Pause, Refuse and SlowReads work, and Intercept
// does not. For a real server it leads to GOEVENTSTORE_TEST_HTTP, and has TLS if that begins with https://. If HTTPURL
// is empty, the test fails and ends.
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

// GRPCURL returns the connection string of the cluster for official clients, which find the leader through the gossip
// of its nodes. With the option TLS, it names the certificate to trust. Without TLS, official clients send no login, so
// use the option NoAuth.
func (s *ClusterServer) GRPCURL() string {
	_, seeds, _ := strings.Cut(s.Cluster.URL(), "://")
	ca := ""
	if s.identity != nil {
		ca = s.identity.CAFile
	}
	return target.ForOfficialClients(url.UserPassword("admin", "changeit"), seeds, s.identity != nil, ca)
}
