package httpapi

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/held"
	"github.com/goeventstore/eventstore/server/internal/projections"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// Server serves the HTTP API.
type Server struct {
	api      *api
	scheme   string // the URL prefix, such as "http://"
	listener net.Listener
	server   http.Server
	plain    http.Handler // serves every request that is not a gRPC call
	grpc     http.Handler
	running  sync.WaitGroup // counts the goroutines that Close waits for

	connections connections
	overHTTP2   atomic.Int64 // counts the HTTP/2 requests in progress, excluding gRPC calls

	mu     sync.Mutex
	closed bool
}

// Config configures a Server.
type Config struct {
	Listener net.Listener // must handle TLS itself if URL begins with https
	URL      string       // the address that clients connect to
	// TCPURL and SecureURL are the addresses that gossip reports to TCP clients. SecureURL may be "".
	TCPURL, SecureURL string
	Advertise         Advertise
	AnyHost           bool // accept requests for any host name

	Node        *core.Node
	Users       *users.Service
	Groups      *groupservice.Service
	Projections *projections.Projector // nil if projections are disabled
	Host        Host
	Memory      *held.Memory
	GRPC        http.Handler // serves the requests of gRPC clients
	Dialect     *core.Rules
	AtomPub     bool // serve the stream routes even when emulating 20.6 or later
	Log         *slog.Logger
}

// Host gives the HTTP API access to the rest of the server: its TCP connections, its cluster and its database file.
type Host interface {
	// State returns the role of the node.
	State() quorum.State
	// Serves reports whether the node is the leader or knows which node is.
	Serves() bool
	// LeaderGroups returns the leader's persistent subscription service. It returns nil if no leader is known, or if
	// the leader is not running.
	LeaderGroups() *groupservice.Service
	// Connections returns the open connections of TCP clients.
	Connections() []core.Connection
	// ShutDown makes the server reject new requests. The caller sends its reply and then calls rest, which stops the
	// server.
	ShutDown() (rest func())
	// KnownMembers returns this node's view of the cluster members, or nil on a standalone server.
	KnownMembers() []KnownMember
	// RewriteGossip lets tests alter a node's gossip. It returns the document to send instead of the given document.
	RewriteGossip(document []byte) []byte
	// SetPriority sets the priority of this node in elections. A single node has none.
	SetPriority(priority int)
	// Resign makes this node resign if it is the leader of a cluster. It does not wait for the election.
	Resign()
	// OnDisk reports whether the database is stored in a file.
	OnDisk() bool
	// Backup copies the database file. It passes the file's size to the callback, which returns the destination.
	Backup(ctx context.Context, to func(size int64) io.Writer) error
}

// These limits keep a slow or misbehaving client from tying up the server.
const (
	headerTimeout = 10 * time.Second
	idleTimeout   = time.Minute
	writeTimeout  = 2 * time.Minute
	maxHeader     = 64 << 10
)

// These limits apply to each HTTP/2 connection. The values match EventStoreDB's.
const (
	maxCalls         = 100
	callWindow       = 768 << 10 // the flow-control window of a single call, in bytes
	connectionWindow = 1 << 20
	pingAfter        = 10 * time.Second // ping a client that is silent this long, and wait as long for its answer
)

// New returns a Server that does not accept connections yet.
func New(cfg *Config) *Server {
	scheme, _, _ := strings.Cut(cfg.URL, "//")
	h := &Server{listener: cfg.Listener, scheme: scheme + "//"}
	h.connections.open = make(map[net.Conn]*connection)
	h.api = newAPI(h, cfg)

	h.plain = &bodyDropper{&capacityCheck{&originCheck{h.api, h.scheme, cfg.Advertise.Host, cfg.AnyHost}, &h.connections}}
	// Browsers cannot make gRPC calls, so gRPC needs no check of the host or origin.
	h.grpc = &capacityCheck{cfg.GRPC, &h.connections}

	h.server = http.Server{
		Handler:   h,
		Protocols: new(http.Protocols),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          maxCalls,
			MaxReceiveBufferPerStream:     callWindow,
			MaxReceiveBufferPerConnection: connectionWindow,
			MaxReadFrameSize:              16 << 10, // matches EventStoreDB; Go clients allocate this much per bidirectional call
			SendPingTimeout:               pingAfter,
			PingTimeout:                   pingAfter,
			WriteByteTimeout:              writeTimeout,
		},
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       idleTimeout,
		WriteTimeout:      writeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelInfo),
		ConnState:         h.connState,
		ConnContext:       h.connContext,
	}
	h.server.Protocols.SetHTTP1(true)
	// Our listener handles TLS itself, so to net/http every HTTP/2 connection looks unencrypted.
	h.server.Protocols.SetUnencryptedHTTP2(true)
	return h
}

// ServeHTTP implements http.Handler.
func (h *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor < 2 {
		h.plain.ServeHTTP(w, r)
		return
	}

	// An HTTP/2 request runs in its own goroutine, which can outlive the connection. Count it so that Close waits for
	// it.
	h.mu.Lock()
	closed := h.closed
	if !closed {
		h.running.Add(1)
	}
	h.mu.Unlock()
	if closed {
		panic(http.ErrAbortHandler)
	}
	defer h.running.Done()

	if strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		h.grpc.ServeHTTP(w, r)
		return
	}

	defer h.overHTTP2.Add(-1)
	if h.overHTTP2.Add(1) > core.MaxConnections { // HTTP/1.1 has the same limit, at one request per connection
		http.Error(w, "the server has reached its limit of 1,000 HTTP/2 requests: retry later", http.StatusServiceUnavailable)
		return
	}
	h.plain.ServeHTTP(w, r)
}

// Addr returns the address that the Server listens on.
func (h *Server) Addr() string { return h.listener.Addr().String() }

// NodeIdentity returns the addresses of the node.
func (h *Server) NodeIdentity() Identity { return h.api.identity }

// Serve starts accepting connections in the background. The rest of the server must already be running.
func (h *Server) Serve() {
	// The goroutine exits when the server or the listener is closed.
	h.running.Go(func() { _ = h.server.Serve(acceptor{h.listener, h.api.node}) })
}

// acceptor wraps a listener so that Accept retries temporary errors. Without it, net/http would retry only some
// temporary errors and stop serving after any other.
type acceptor struct {
	net.Listener
	node *core.Node
}

// Accept implements net.Listener.
func (a acceptor) Accept() (net.Conn, error) { return a.node.Accept(a.Listener) }

// Close closes all connections and waits for their goroutines to exit.
func (h *Server) Close() error {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()

	err := h.server.Close()
	h.running.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// originCheck is middleware that keeps other websites from reaching this server through a user's browser. It rejects
// requests with an untrusted Host header or a foreign Origin header.
type originCheck struct {
	next       http.Handler
	scheme     string
	advertised string // an additional trusted host name; may be empty
	anyHost    bool
}

// ServeHTTP implements http.Handler.
func (g *originCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Allow an empty Host header, which some HTTP/1.0 health checks send. Browsers always name a host.
	trusted := g.anyHost || r.Host == "" || g.trustedHost(r.Host)
	if r.URL.Path == "/health/live" || r.URL.Path == "/health/ready" {
		// Other containers probe health by service name. Allowing that is safe because the replies contain no data.
		trusted = true
	}

	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && r.Host == "" {
		r.Host = local.String() // links in the reply are built from the host
	}

	switch origin := r.Header.Get("Origin"); {
	case !trusted:
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.WriteHeader(http.StatusBadRequest)
		_, _ = io.WriteString(w, servertext.InvalidHost)
	case origin != "" && origin != g.scheme+r.Host:
		http.Error(w, "requests from other origins are refused", http.StatusForbidden)
	default:
		g.next.ServeHTTP(w, r)
	}
}

// trustedHost reports whether the Host header is an IP address, localhost or the advertised host. Any other name is
// unsafe, because its owner could have pointed it at this machine (DNS rebinding).
func (g *originCheck) trustedHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	isAdvertised := g.advertised != "" && strings.EqualFold(host, g.advertised)
	return strings.EqualFold(host, "localhost") || isAdvertised || net.ParseIP(strings.Trim(host, "[]")) != nil
}
