package eventstoretest

import (
	"net"
	"net/url"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/localcert"
	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

// This file is for servers whose methods URL and Client use gRPC.

// grpcScheme is the scheme of one node that is reached over gRPC.
const grpcScheme = "kurrentdb"

// embeddedOverGRPC returns the target of embedded nodes. id is nil without TLS.
func embeddedOverGRPC(scheme, hosts string, id *localcert.Identity) *url.URL {
	query := url.Values{"tls": {"false"}}
	if id != nil {
		query = url.Values{"tlsCA": {id.CAFile}}
	}
	return &url.URL{Scheme: scheme, User: url.UserPassword("admin", "changeit"), Host: hosts, RawQuery: encodeQuery(query)}
}

// realOverGRPC returns the target of a real server. Its certificate stays valid if the address of the proxy replaces
// the host.
func realOverGRPC(t *target.Target) *url.URL {
	query := url.Values{"tls": {"false"}}
	if t.TLS {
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

// httpOfGRPC returns the HTTP address for a result of realOverGRPC. A server has one port for both.
func httpOfGRPC(direct *url.URL) string {
	if direct.Query().Get("tls") == "false" {
		return "http://" + direct.Host
	}
	return "https://" + direct.Host
}

// encodeQuery avoids +, which is not a space in the connection strings of gRPC.
func encodeQuery(query url.Values) string { return strings.ReplaceAll(query.Encode(), "+", "%20") }

// relay puts a link between a client and its bridge, and returns the new end of the bridge.
func (p *proxy) relay(client net.Conn) net.Conn {
	server, bridge := memnet.Pipe()
	if !p.serve(client, false, func() (net.Conn, error) { return server, nil }) {
		reset(server)
	}
	return bridge
}
