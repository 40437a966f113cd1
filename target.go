package eventstore

import (
	"fmt"
	"log/slog"

	"github.com/goeventstore/eventstore/internal/client/target"
)

// The ports that are used if a connection string names none.
const (
	DefaultPort       = target.DefaultPort       // for the TCP protocol: tcp:// and tls://
	DefaultGossipPort = target.DefaultGossipPort // for HTTP and gRPC: discover://, gossip:// and kurrentdb://
	DefaultHTTPPort   = target.DefaultHTTPPort   // for the HTTP API of a server
)

// Target is a parsed connection string, which names a server or cluster and holds the client's settings. You can change
// its fields before you pass it to [ConnectTarget].
//
// Printing or logging a Target itself hides its password, but encoding it as JSON does not. So a JSON log shows the
// password of a Target that is a field of another struct.
type Target struct {
	// Scheme is, for the TCP protocol, "tcp" for a single node, "discover" for a cluster that is found through DNS, or
	// "gossip" for a cluster with seed nodes. ParseTarget turns tls:// into "tcp" with TLS set.
	//
	// For gRPC it is "kurrentdb" for a single node or "kurrentdb+discover" for a cluster. ParseTarget maps all schemes
	// of the official clients to these two.
	Scheme string
	// Addr is the host:port of a single node. For "discover" it is the cluster's DNS name with the HTTP port of its
	// nodes, for "gossip" a comma-separated list of the seed nodes' HTTP addresses, and for "kurrentdb+discover" either
	// of those.
	Addr string
	// TLS enables TLS. For gRPC, ParseTarget sets it unless the connection string has tls=false.
	TLS bool
	// User and Password are the client's credentials. Without them, requests are anonymous.
	User, Password string
	// Settings holds the query parameters, such as {"timeout": "2s"}, which are listed in docs/reference/settings.md.
	// ParseTarget translates the keys of other clients to these.
	Settings map[string]string
}

// ParseTarget parses a connection string. These forms select the TCP protocol:
//
//	tcp://[user:password@]host[:port]          a single node; use tls:// for TLS
//	discover://[user:password@]name[:port]     a cluster, by its DNS name and the HTTP port of its nodes
//	gossip://[user:password@]host[:port],...   a cluster, by the HTTP addresses of seed nodes
//
// The connection strings of the official clients select gRPC, which uses TLS unless you add tls=false. The schemes
// kurrent, kdb and esdb are equivalent to kurrentdb:
//
//	kurrentdb://[user:password@]host[:port]            a single node
//	kurrentdb://[user:password@]host[:port],...        a cluster, by the addresses of seed nodes
//	kurrentdb+discover://[user:password@]name[:port]   a cluster, by its DNS name
//
// Settings are query parameters, as in tcp://node?name=billing&maxAttempts=3, and are listed in
// docs/reference/settings.md. ParseTarget also accepts the connection strings of the .NET TCP client, such as
// "ConnectTo=tcp://node:1113; HeartbeatTimeout=500". Its errors never contain the password.
//
// You can mix the keys of the official clients with those of this one. Unknown and repeated keys are errors, even
// though some official clients ignore them.
func ParseTarget(s string) (Target, error) {
	t, err := target.Parse(s)
	return Target(t), err
}

// String returns the connection string with the password redacted, in a form that [ParseTarget] accepts.
func (t Target) String() string { return target.Target(t).String() }

// GoString implements [fmt.GoStringer], so that %#v does not print the password.
func (t Target) GoString() string { return fmt.Sprintf("eventstore.Target(%q)", t.String()) }

// LogValue implements [slog.LogValuer], so that a JSON handler hides the password of a Target that is the value of an
// attribute.
func (t Target) LogValue() slog.Value { return slog.StringValue(t.String()) }
