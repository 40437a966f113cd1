package eventstoretest

import (
	"net"
	"net/url"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// This file supports tests whose clients connect over gRPC.

// grpcScheme is the URL scheme for a gRPC connection to a single node.
const grpcScheme = "kurrentdb"

// embeddedOverGRPC builds the gRPC connection string of an embedded server or cluster. If id is nil, TLS is off.
func embeddedOverGRPC(scheme, hosts string, id *localcert.Identity) *url.URL {
	query := url.Values{"tls": {"false"}}
	if id != nil {
		query = url.Values{"tlsCA": {id.CAFile}}
	}
	return &url.URL{Scheme: scheme, User: url.UserPassword("admin", "changeit"), Host: hosts, RawQuery: encodeQuery(query)}
}

// externalOverGRPC builds the gRPC connection string of an external server.
func externalOverGRPC(t *target.Target) *url.URL {
	query := url.Values{"tls": {"false"}}
	if t.TLS {
		// Clients will dial the proxy's address, but must verify the certificate against the server's host name.
		host, _, _ := net.SplitHostPort(t.Addr)
		query = url.Values{"tlsServerName": {host}}
	}
	for name, value := range t.Settings {
		query.Set(name, value)
	}

	u := &url.URL{Scheme: grpcScheme, Host: t.Addr, RawQuery: encodeQuery(query)}
	if t.User != "" {
		u.User = url.UserPassword(t.User, t.Password)
	}
	return u
}

// httpOfGRPC derives a server's HTTP address from its gRPC connection string. One port serves both protocols.
func httpOfGRPC(direct *url.URL) string {
	if direct.Query().Get("tls") == "false" {
		return "http://" + direct.Host
	}
	return "https://" + direct.Host
}

// encodeQuery encodes URL parameters with %20 for a space, because gRPC connection strings take + literally.
func encodeQuery(query url.Values) string { return strings.ReplaceAll(query.Encode(), "+", "%20") }

// relay routes a gRPC client's requests and replies through the proxy, so that interceptors can see them. It returns
// the connection to use in place of the one passed in.
func (p *proxy) relay(client net.Conn) net.Conn {
	// Tests can intercept only TCP protocol frames. A gRPC client builds such frames too, and hands them to a bridge
	// that turns them into gRPC calls. So insert the proxy in front of that bridge.
	server, bridge := memnet.Pipe()
	if !p.serve(client, false, func() (net.Conn, error) { return server, nil }) {
		reset(server)
	}
	return bridge
}
