package node

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/base/workers"
	"github.com/goeventstore/eventstore/internal/client/retry"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// Config says how a client finds a node and connects to it. Every field that is not marked optional must be set.
type Config struct {
	retry.Policy // its Backoff also sets the delays between dials

	Addr       string           // the address that the user gave; the error of Connect avoids repeating it
	Resolver   cluster.Resolver // returns the node to dial, and is called before each attempt
	Preference cluster.Preference
	GRPC       bool // the nodes speak gRPC, and their addresses are those for HTTP

	// Translate maps an address that a node advertises to the one to dial. It is optional.
	Translate func(advertised string) (addr string, err error)

	Dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	TLS     *tls.Config        // optional: nil connects without TLS
	LoadTLS func() *tls.Config // optional: returns the configuration for each connection, instead of TLS
	Name    string             // the name of the connection, which the server shows in its statistics

	// User and Password are optional, and requests are anonymous without them. Supply is optional, and replaces them.
	User, Password string
	Supply         func(ctx context.Context) (user, password string, err error)
	// Token is optional, and only for gRPC. It returns the token for calls without credentials.
	Token        func(ctx context.Context) (string, error)
	Authenticate bool // Connect fails if the server rejects the credentials

	Timeout             time.Duration // for one attempt of a call, and for connecting
	HeartbeatInterval   time.Duration
	HeartbeatTimeout    time.Duration
	GossipTimeout       time.Duration
	LeaderCheckInterval time.Duration // how often a client of a cluster checks whether its node is still the leader
	MaxInFlightBytes    int

	Logger  *slog.Logger   // from Workers.Logger
	Workers *workers.Group // waits for the goroutines of the client

	wrapped *wrappedGossip // set by NewDialer, unless Resolver itself has all the methods for a cluster
}

// HasGossip reports whether the resolver knows the members of a cluster, or has asked a *cluster.Gossip that it wraps.
func (c *Config) HasGossip() bool {
	if _, hasGossip := c.Resolver.(memberResolver); hasGossip {
		return true
	}
	return c.wrapped != nil && c.wrapped.isFound.Load()
}

// Protocol returns the properties of the protocol that the nodes speak.
func (c *Config) Protocol() *tcpext.Protocol { return tcpext.ProtocolOf(c.GRPC) }

// memberResolver is a Resolver that knows the members of a cluster, such as *cluster.Gossip. Its methods use the
// addresses that the nodes advertise.
type memberResolver interface {
	cluster.Resolver
	Leader(ctx context.Context, not ...string) (addr string, err error)
	Failed(addr string, connected bool)
}

// Hooks tell the application about dials and connections. Each is optional. Heartbeat and Late must not block.
type Hooks struct {
	Dialed    func(addr string, took time.Duration, err error)
	Heartbeat func(addr string, roundTrip time.Duration)
	Late      func(addr string, command messages.Command, size int)
}
