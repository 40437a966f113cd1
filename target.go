package eventstore

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/client/target"
)

// The default ports of a target.
const (
	DefaultPort       = target.DefaultPort       // for the TCP protocol: tcp:// and tls://
	DefaultGossipPort = target.DefaultGossipPort // for HTTP and gRPC: discover://, gossip:// and kurrentdb://
)

// Target is a parsed target: which server or cluster to connect to, and the settings of the client. A program can
// change the fields before it calls ConnectTarget.
type Target struct {
	// Scheme is "tcp" for a single node, "discover" for a cluster that is found through DNS, or "gossip" for a cluster
	// of which some nodes are known. ParseTarget returns "tcp" with TLS for tls://.
	//
	// For gRPC it is "kurrentdb" for a single node, and "kurrentdb+discover" for a cluster. ParseTarget returns these
	// for all schemes of the official clients.
	Scheme string
	// Addr is the host:port of a single node. For "discover" it is the DNS name of the cluster with the HTTP port of
	// its nodes. For "gossip" it is the HTTP address of each known node, separated by commas. For "kurrentdb+discover" it
	// is one of these two.
	Addr string
	// TLS says that the client connects over TLS. For gRPC, ParseTarget sets it unless the target has tls=false.
	TLS bool
	// User and Password are the credentials of the client. Without any, requests are anonymous.
	User, Password string
	// Settings are the keys after the question mark, such as {"timeout": "2s"}. docs/reference/settings.md lists them.
	// ParseTarget translates the keys of other clients to these.
	Settings map[string]string
}

// ParseTarget parses a target:
//
//	tcp://[user:password@]host[:port]          a single node; tls:// for the same over TLS
//	discover://[user:password@]name[:port]     a cluster by its DNS name and the HTTP port of its nodes
//	gossip://[user:password@]host[:port],...   a cluster by the HTTP addresses of some nodes
//
// These speak the TCP protocol. The connection strings of the official clients speak gRPC, with TLS unless they have
// tls=false. They may also begin with kurrent, kdb or esdb:
//
//	kurrentdb://[user:password@]host[:port]            a single node
//	kurrentdb://[user:password@]host[:port],...        a cluster by the addresses of some nodes
//	kurrentdb+discover://[user:password@]name[:port]   a cluster by its DNS name
//
// Settings follow after a question mark, such as tcp://node?name=billing&maxAttempts=3. docs/reference/settings.md lists them. A
// connection string of the .NET client is a target too, such as "ConnectTo=tcp://node:1113; HeartbeatTimeout=500".
// Errors never contain the password.
func ParseTarget(s string) (Target, error) {
	t, err := target.Parse(s)
	return Target(t), err
}

// String returns the target without its password, in a form that ParseTarget accepts.
func (t Target) String() string { return target.Target(t).String() }

// GoString keeps the password out of the format %#v.
func (t Target) GoString() string { return fmt.Sprintf("eventstore.Target(%q)", t.String()) }

// LogValue keeps the password out of logs. A handler for JSON would write all fields.
func (t Target) LogValue() slog.Value { return slog.StringValue(t.String()) }

// hideUnknownHost returns the error of connecting to the target of a text. It removes an address that was not found and
// that may be a part of a password.
func hideUnknownHost(text string, err error) error {
	if failed := (*OpError)(nil); errors.As(err, &failed) {
		if hidden := target.UnknownHost(text, failed.Err); hidden != nil {
			failed.Addr, failed.Err = "", hidden
		}
	}
	return err
}

// DefaultHTTPPort is the default port of the HTTP API of a server.
const DefaultHTTPPort = target.DefaultHTTPPort

// HTTPSide says how to reach the HTTP API of a target.
//
// Deprecated: use package admin.
type HTTPSide = target.HTTPSide

// ParseHTTPSide returns how to reach the HTTP API of a server. Package admin uses it. text is a target of Connect, or
// the URL of the HTTP API, http(s)://[user:password@]host[:port].
//
// For tcp:// and tls:// the port is DefaultHTTPPort. The targets for a cluster and for gRPC already have the HTTP port.
// With a TLS target or WithTLS the API is reached over https, unless the target has gossip=http.
func ParseHTTPSide(text string, opts ...Option) (target.HTTPSide, error) {
	tcp, _ := target.FromHTTP(text)
	t, err := ParseTarget(tcp)
	if err != nil {
		return target.HTTPSide{}, err
	}
	o, err := configure(t, opts)
	if err != nil {
		return target.HTTPSide{}, err
	}
	return target.NewHTTPSide(text, target.Target(t), &o.Options)
}
