package eventstoretest

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/localcert"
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
// Intercept does not. With an external server, the proxy forwards to [Server.HTTPURL], and the connection string keeps
// that server's TLS settings. Official clients ignore its key tlsServerName, so for them the certificate must be valid
// for 127.0.0.1. GRPCURL fails the test immediately if HTTPURL is empty.
func (s *Server) GRPCURL() string {
	s.tb.Helper()
	text, err := s.grpc()
	if err != nil {
		s.tb.Fatalf("eventstoretest: %v", err)
	}
	return text
}

// openGRPC opens a proxy port that forwards to the server's HTTP port, and returns a gRPC connection string for it.
func (s *Server) openGRPC() (string, error) {
	address, err := url.Parse(s.http)
	if err != nil || address.Host == "" {
		return "", fmt.Errorf("gRPC needs the HTTP address of the server; for an external server, use a gRPC connection string "+
			"or set %s to an http:// or https:// URL", testenv.HTTP)
	}
	settings, err := s.tlsOfGRPC()
	if err != nil {
		return "", err
	}

	at := &port{server: upstream{addr: net.JoinHostPort(address.Hostname(), cmp.Or(address.Port(), "2113"))}, raw: true}
	err = s.proxy.open(at)
	if err != nil {
		return "", fmt.Errorf("start the proxy for gRPC: %w", err)
	}
	return target.ForOfficialClients(s.direct.User, at.addr, settings), nil
}

// tlsOfGRPC returns the TLS settings for a gRPC client that connects through the proxy.
func (s *Server) tlsOfGRPC() (target.TLS, error) {
	if s.Embedded() {
		return trusting(s.identity), nil
	}

	asTCP, _ := target.FromHTTP(s.http)
	web, err := target.Parse(asTCP)
	if err != nil {
		return target.TLS{}, fmt.Errorf("%s: %w", testenv.HTTP, err)
	}
	direct, err := target.Parse(s.DirectURL())
	if err != nil {
		return target.TLS{}, err
	}

	// Start with the TLS settings of the HTTP URL, and fill in any missing certificates from the connection string.
	settings, named := tlsOf(&web), tlsOf(&direct)
	if settings.CA == "" && !settings.SkipVerify {
		settings.CA = named.CA
		settings.SkipVerify = named.SkipVerify
	}
	if settings.UserCert == "" {
		settings.UserCert = named.UserCert
		settings.UserKey = named.UserKey
	}
	host, _, _ := net.SplitHostPort(web.Addr)
	settings.ServerName = cmp.Or(settings.ServerName, named.ServerName, host)
	return settings, nil
}

// trusting returns client TLS settings that trust the test's certificate. If id is nil, they turn TLS off.
func trusting(id *localcert.Identity) target.TLS {
	if id == nil {
		return target.TLS{}
	}
	return target.TLS{On: true, CA: id.CAFile}
}

// GRPCURL returns the cluster's connection string for official clients, which discover the leader through gossip. With
// the [TLS] option, it names the certificate to trust. Without TLS, official clients send no credentials, so use
// [NoAuth].
func (s *ClusterServer) GRPCURL() string {
	_, seeds, _ := strings.Cut(s.Cluster.URL(), "://")
	return target.ForOfficialClients(url.UserPassword("admin", "changeit"), seeds, trusting(s.identity))
}
