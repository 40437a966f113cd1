package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/pinned"
	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/base/throttle"
)

// Config holds the settings of a gateway. Every field that is not marked optional must be set.
type Config struct {
	Target           string // a connection string for gRPC, without a login
	MaxConnections   int
	MaxSubscriptions int // the limit for each connection

	TLS    *tls.Config  // optional: the certificate for clients
	Logger *slog.Logger // optional
	// Dial is optional. It opens the connections to the server.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)

	// Gossip is an optional second listener. Serve answers GET /gossip on it, and closes it before returning.
	Gossip net.Listener
	// AdvertiseHost and AdvertisePort are optional. The gossip advertises them instead of the listen address.
	AdvertiseHost string
	AdvertisePort int
}

// Gateway serves TCP clients with one server or cluster.
type Gateway struct {
	cfg      Config
	nodes    *nodes
	instance uuid.UUID     // identifies this gateway in its gossip replies
	large    chan struct{} // a semaphore that limits the large appends in memory, across all clients

	warnings *throttle.Limiter // limits how often each warning is logged
}

// New returns a gateway without connecting yet. Its errors concern the connection string and never contain a password.
func New(cfg Config) (*Gateway, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Dial == nil {
		cfg.Dial = pinned.Dial
	}

	n, err := newNodes(&cfg)
	if err != nil {
		return nil, err
	}
	return &Gateway{
		cfg:      cfg,
		nodes:    n,
		instance: uuid.New(),
		large:    make(chan struct{}, maxLargeAppends),
		warnings: throttle.NewLimiter(1, warnInterval),
	}, nil
}

const textUnreachable = "the server cannot be reached"

// Check connects to the server once. It returns an error if the connection string can never work, for example because
// only one side uses TLS. Other failures are only logged, because the server may start later.
func (g *Gateway) Check(ctx context.Context) error {
	b, _, err := g.nodes.dial(ctx, nil)
	switch {
	case err == nil:
		client, served := b.Pipe()
		_ = client.Close()
		_ = b.Serve(served) //nolint:contextcheck // it only closes the connections
	case errors.Is(err, conn.ErrRefused), errors.Is(err, cluster.ErrRefused):
		return err
	case ctx.Err() == nil:
		g.warn(ctx, textUnreachable, slog.Any("err", err))
	}
	return nil
}

// acceptRetryDelay is the delay before a failed Accept is retried. Accept can fail when too many files are open.
const acceptRetryDelay = 100 * time.Millisecond

// errStopping is the reason that is logged for the clients that are disconnected by a shutdown.
var errStopping = errors.New("the gateway is shutting down")

// Serve serves the clients of l until ctx is done. It then closes l, waits up to drainTimeout for the replies to
// pending appends, closes all connections and returns nil. It returns an error if l is closed by someone else.
func (g *Gateway) Serve(ctx context.Context, l net.Listener) error {
	g.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "gateway started",
		slog.String("listen", l.Addr().String()), slog.Bool("tls", g.cfg.TLS != nil), slog.String("target", g.nodes.options.Target))
	if g.cfg.TLS != nil {
		l = secure.Listen(l, g.cfg.TLS)
	}

	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, func() { stop(errStopping) })()
	var goroutines sync.WaitGroup
	goroutines.Go(func() {
		<-running.Done()
		_ = l.Close()
	})

	var gossipErr error
	if gossip := g.cfg.Gossip; gossip != nil {
		g.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "gossip started", slog.String("listen", gossip.Addr().String()))
		goroutines.Go(func() {
			<-running.Done()
			_ = gossip.Close()
		})
		goroutines.Go(func() {
			gossipErr = g.accept(running, gossip, &goroutines, func(ctx context.Context, nc net.Conn) { g.serveGossip(ctx, nc, l.Addr()) })
			stop(errStopping)
		})
	}

	err := g.accept(running, l, &goroutines, g.serve)
	stop(errStopping)
	goroutines.Wait()
	g.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "gateway stopped")
	return errors.Join(err, gossipErr)
}

// accept runs serve in a new goroutine for each connection to l, until ctx is done or l is closed.
func (g *Gateway) accept(ctx context.Context, l net.Listener, goroutines *sync.WaitGroup, serve func(context.Context, net.Conn)) error {
	slots := make(chan struct{}, g.cfg.MaxConnections) // a semaphore with one slot per open connection
	for ctx.Err() == nil {
		nc, err := l.Accept()
		switch {
		case err == nil && len(slots) < cap(slots): // no other goroutine takes slots, so the send cannot block
			slots <- struct{}{}
			goroutines.Go(func() {
				serve(ctx, nc)
				<-slots
			})
		case err == nil:
			g.warn(ctx, "connection refused: too many connections", slog.String("client", nc.RemoteAddr().String()), slog.Int("limit", cap(slots)))
			_ = nc.Close()
		case ctx.Err() != nil:
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept connections: %w", err)
		default:
			g.warn(ctx, "cannot accept a connection", slog.Any("err", err))
			_ = pause.For(ctx, acceptRetryDelay)
		}
	}
	return nil
}

// warnInterval is the minimum time between two warnings with the same message. Without it, a client that retries many
// times a second would flood the log.
const warnInterval = 10 * time.Second

// warn logs a warning, unless the same message was logged recently. message must be a constant.
func (g *Gateway) warn(ctx context.Context, message string, attributes ...slog.Attr) {
	if g.warnings.Allow(message) {
		g.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, message, attributes...) //nolint:sloglint // the callers pass constants
	}
}
