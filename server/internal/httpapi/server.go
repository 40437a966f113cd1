package httpapi

import (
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
	scheme   string // such as http://
	listener net.Listener
	server   http.Server
	plain    http.Handler
	grpc     http.Handler
	running  sync.WaitGroup // the goroutines of the listener, the connections and the requests

	connections connections
	overHTTP2   atomic.Int64 // the requests in progress, without those of gRPC

	mu     sync.Mutex
	closed bool
}

// Config configures a Server.
type Config struct {
	Listener net.Listener // speaks TLS if URL begins with https
	URL      string       // the address for clients
	// TCPURL and SecureURL are the addresses for TCP clients that the gossip document has. SecureURL may be "".
	TCPURL, SecureURL string
	Advertise         Advertise
	AnyHost           bool // requests may use any host name

	Node        *core.Node
	Users       *users.Service
	Groups      *groupservice.Service
	Projections *projections.Projector // nil without projections
	Host        Host
	Memory      *held.Memory
	GRPC        http.Handler // serves the requests of gRPC clients
	Dialect     *core.Rules
	AtomPub     bool // serve streams in versions from 20.6 on too
	Log         *slog.Logger
}

// Host gives the HTTP API access to the rest of the server: its TCP connections and its cluster.
type Host interface {
	BackupHost
	ElectionHost
	// State returns the role of the node.
	State() quorum.State
	// Serves reports whether the node leads or knows the leader.
	Serves() bool
	// LeaderGroups returns the groups of the leader that the node knows, or nil if there is none or it does not run.
	LeaderGroups() *groupservice.Service
	// Connections returns the open connections of the TCP side.
	Connections() []Connection
	// ShutDown makes the server refuse requests. The caller sends its reply and then calls rest, which ends the
	// server.
	ShutDown() (rest func())
	// Members returns what this node of a cluster knows about the members. It is nil without a cluster.
	Members() []KnownMember
	// RewriteGossip returns the document to send in place of the given one. Tests use it to change the gossip of a
	// node.
	RewriteGossip(document []byte) []byte
}

// Connection has the statistics of a TCP connection.
type Connection struct {
	Remote, Local string
	Received      int64 // bytes
}

// Limits of the HTTP API.
const (
	headerDeadline = 10 * time.Second
	idleDeadline   = time.Minute
	answerDeadline = 2 * time.Minute
	maxHeader      = 64 << 10
)

// Limits of a connection with HTTP/2. They are those of a real server.
const (
	maxCalls         = 100
	callWindow       = 768 << 10 // the bytes that a client may send ahead in one call
	connectionWindow = 1 << 20
	pingAfter        = 10 * time.Second // of silence; the client has the same time for its reply
)

// New returns a Server that does not accept connections yet.
func New(cfg *Config) *Server {
	scheme, _, _ := strings.Cut(cfg.URL, "//")
	h := &Server{listener: cfg.Listener, scheme: scheme + "//"}
	h.connections.open = make(map[net.Conn]*connection)
	h.api = newAPI(h, cfg)
	h.plain = &bodyDropper{&roomCheck{&originCheck{h.api, h.scheme, cfg.Advertise.Host, cfg.AnyHost}, &h.connections}}
	h.grpc = &roomCheck{cfg.GRPC, &h.connections} // browsers cannot make such requests, so their host and origin do not matter
	h.server = http.Server{
		Handler:   h,
		Protocols: new(http.Protocols),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: maxCalls, MaxReceiveBufferPerStream: callWindow, MaxReceiveBufferPerConnection: connectionWindow,
			MaxReadFrameSize: 16 << 10, // as on a real server. Clients in Go keep a buffer of this size for each two-way call
			SendPingTimeout:  pingAfter, PingTimeout: pingAfter, WriteByteTimeout: answerDeadline,
		},
		ReadHeaderTimeout: headerDeadline,
		ReadTimeout:       idleDeadline,
		WriteTimeout:      answerDeadline,
		IdleTimeout:       idleDeadline,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelInfo),
		ConnState:         h.connState,
		ConnContext:       h.connContext,
	}
	h.server.Protocols.SetHTTP1(true)
	h.server.Protocols.SetUnencryptedHTTP2(true) // also for TLS, which the listener hides
	return h
}

// ServeHTTP implements http.Handler.
func (h *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor < 2 {
		h.plain.ServeHTTP(w, r)
		return
	}
	// With HTTP/2 each request has its own goroutine, which can outlast that of its connection.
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
	if h.overHTTP2.Add(1) > core.MaxConnections { // as many as HTTP/1.1 can have
		http.Error(w, "the server has reached its limit of 1,000 HTTP/2 requests: retry later", http.StatusServiceUnavailable)
		return
	}
	h.plain.ServeHTTP(w, r)
}

// Addr returns the address that the Server listens on.
func (h *Server) Addr() string { return h.listener.Addr().String() }

// NodeIdentity returns the addresses of the node.
func (h *Server) NodeIdentity() Identity { return h.api.identity }

// Serve starts to accept connections. The other parts of the server have to run by then.
func (h *Server) Serve() {
	h.running.Go(func() { _ = h.server.Serve(acceptor{h.listener, h.api.node}) }) // it ends when the server or the listener is closed
}

// acceptor is a listener whose Accept tries again after errors that pass. The http package does that only for some of
// them, and ends after the others.
type acceptor struct {
	net.Listener
	node *core.Node
}

// Accept implements net.Listener.
func (a acceptor) Accept() (net.Conn, error) { return a.node.Accept(a.Listener) }

// Close ends all connections and waits for their goroutines.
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

// originCheck refuses requests that a foreign web page makes a browser send: those with another host name or another
// origin.
type originCheck struct {
	next       http.Handler
	scheme     string
	advertised string // a host name that requests may use, or ""
	anyHost    bool
}

// ServeHTTP implements http.Handler.
func (g *originCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	trusted := g.anyHost || r.Host == "" || g.trustedHost(r.Host) // some health checks use HTTP 1.0 and name no host; browsers always do
	if r.URL.Path == "/health/live" || r.URL.Path == "/health/ready" {
		trusted = true // other containers use the name of a service, and the replies have no data
	}
	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok && r.Host == "" {
		r.Host = local.String() // for links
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

// trustedHost reports whether the Host header is an IP address, localhost or the advertised host. The owner of any
// other name could have pointed it at this machine.
func (g *originCheck) trustedHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.EqualFold(host, "localhost") || (g.advertised != "" && strings.EqualFold(host, g.advertised)) || net.ParseIP(strings.Trim(host, "[]")) != nil
}
