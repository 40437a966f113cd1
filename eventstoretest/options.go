package eventstoretest

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/server"
)

// Option is an option of Run and Cluster.
type Option interface{ apply(*config) }

type config struct {
	network     Network
	server      server.Config
	now         func() time.Time // nil: the default of server
	newID       func() uuid.UUID // nil: the default of server
	projections bool             // also if server.Projections is false
	noAuth      bool             // also if server.NoAuth is false
	embedded    bool
	useTLS      bool
	dev         bool
}

type option func(*config)

func (o option) apply(c *config) { o(c) }

// Network is the network on which the proxy listens and dials; see OnNetwork. Its methods are those of package net.
// To end connections like TCP, the proxy needs connections with a method CloseWrite, and a method Reset() or
// SetLinger(int) error.
type Network interface {
	// Listen returns a listener for an address, like net.Listen.
	Listen(network, addr string) (net.Listener, error)
	// Dial connects to an address, like net.Dialer.DialContext.
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
}

// InMemory uses a network in memory for the clients, the proxy and the embedded server. A bubble of testing/synctest
// needs this, and Run must then be called in the bubble. It implies ForceEmbedded. Server.Client uses
// this network. For another client, use eventstore.WithDialer(srv.Dial).
func InMemory() Option {
	return option(func(c *config) {
		c.network = memnet.New()
		c.embedded = true
	})
}

// OnNetwork makes the proxy and the embedded server use the network n, and also Server.Dial. The proxy connects to a
// real server through it too. The default is TCP on the loopback interface.
func OnNetwork(n Network) Option { return option(func(c *config) { c.network = n }) }

// ForceEmbedded uses the embedded server, also if GOEVENTSTORE_TEST_TCP names a real server.
func ForceEmbedded() Option { return option(func(c *config) { c.embedded = true }) }

// WithServer sets the configuration of the embedded server, and implies ForceEmbedded. Its field Listen
// is not used; see OnNetwork. The options Clock and IDs override its fields Now and NewID.
func WithServer(cfg server.Config) Option {
	return option(func(c *config) {
		c.server = cfg
		c.embedded = true
	})
}

// Clock sets the function that returns the time of the events that the embedded server writes. It implies
// ForceEmbedded. now is called concurrently and must not block.
func Clock(now func() time.Time) Option {
	return option(func(c *config) {
		c.now = now
		c.embedded = true
	})
}

// IDs makes the embedded server use the same ids in each run with the same seed, for events that it writes by itself,
// such as those of soft deletes. It implies ForceEmbedded. By default these ids are random.
func IDs(seed uint64) Option {
	return option(func(c *config) {
		source := rand.NewPCG(seed, seed)
		c.newID = func() (id uuid.UUID) {
			binary.BigEndian.PutUint64(id[:8], source.Uint64())
			binary.BigEndian.PutUint64(id[8:], source.Uint64())
			id[6] = id[6]&0x0F | 0x40 // version 4
			id[8] = id[8]&0x3F | 0x80 // variant of RFC 9562
			return id
		}
		c.embedded = true
	})
}

// Dev makes the embedded server like the one of the command eventstore dev: it has the newest dialect, system
// projections and indexes, and no authorization. URL and Client use gRPC.
//
//	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
//
// With the option TLS, the server has users and checks their permissions. A dialect in WithServer replaces the newest
// one. Dev implies ForceEmbedded.
func Dev() Option { return option(func(c *config) { c.dev, c.embedded = true, true }) }

// overGRPC reports whether the clients of an embedded server use gRPC.
func (cfg *config) overGRPC() bool { return cfg.dev || overgrpc.Embedded() }

// Projections makes the embedded server write the streams $ce-, $et-, $category- and $streams, and in dialects from 5.0
// on also $bc-. It does not change a real server.
func Projections() Option { return option(func(c *config) { c.projections = true }) }

// loopback is the network of the operating system.
type loopback struct{}

func (loopback) Listen(network, addr string) (net.Listener, error) {
	return (&net.ListenConfig{}).Listen(context.Background(), network, addr)
}

func (loopback) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, network, addr)
}
