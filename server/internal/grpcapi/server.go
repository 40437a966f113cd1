// Package grpcapi serves the gRPC protocol on the HTTP port. It shares the log, users and persistent subscriptions with
// the TCP server.
//
// Dialects 26.0 and 26.1 follow the recordings of 26.1.0, and all others follow those of 23.10.6. Authorization follows
// the dialect.
//
// Each call runs its method's handler on its own goroutine, and the handler returns the gRPC status as an error.
package grpcapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/held"
	"github.com/goeventstore/eventstore/server/internal/indexes"
	"github.com/goeventstore/eventstore/server/internal/projections"
	"github.com/goeventstore/eventstore/server/internal/quorum"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// Config holds the services that a Server exposes over gRPC.
type Config struct {
	Node        *core.Node
	Users       *users.Service
	Groups      *groupservice.Service
	Projections *projections.Projector // nil without projections
	Host        Host
	Memory      *held.Memory
}

// Host is the enclosing server. It provides the cluster state and the operations that affect the whole node.
type Host interface {
	// Role returns the state of this node. leader is nil if this node is the leader, or if no leader is known.
	Role() (state quorum.State, leader *Address)
	// ShutDown makes the server reject new requests. Calling rest ends all subscriptions, and closes the server a
	// moment later.
	ShutDown() (rest func())
	// Members returns the nodes in the gossip of this node.
	Members() []Member
	// SetPriority sets the priority of this node in elections. A single node has none.
	SetPriority(priority int)
	// Resign makes this node resign if it is the leader of a cluster. It does not wait for the election.
	Resign()
	// Statistics returns the statistics of this node by their names.
	Statistics() map[string]string
}

// Member is a cluster node as it appears in this node's gossip.
type Member struct {
	Address
	State quorum.State
	Alive bool
	Time  time.Time // when this information was last updated
}

// Address says where clients reach a node.
type Address struct {
	Instance uuid.UUID
	Host     string
	Port     int
}

// Server is an http.Handler for gRPC calls.
type Server struct {
	Config
	methods  []method
	byPath   map[string]*method
	watchers watchers
	indexes  *indexes.Set
	calls    atomic.Int64 // the number of open calls

	shuttingDown chan struct{} // closed by CancelCalls
	shutdownOnce sync.Once
}

// method describes one gRPC method: its handler, its limits and how its requests arrive.
type method struct {
	service, name   string
	serve           func(*call) error
	features        []string // the optional features that GetSupportedMethods reports
	unsupported     bool     // the method always fails, so GetSupportedMethods omits it
	bidirectional   bool     // the client may send requests at any time, so the call has no read timeout
	clientStreaming bool     // the client sends a series of requests before it reads the reply
	limit           int64    // the maximum size of a request in bytes; 0 selects the default
}

// These limits apply to gRPC calls. Package httpapi limits the connections that carry them.
const (
	maxCalls        = 10_000
	maxRequest      = 256 << 10
	maxReadRequest  = held.Block      // small: a read holds its request's data without reserving memory for it
	maxLargeRequest = 16<<20 + 64<<10 // large enough for an event of the maximum size
	maxCredentials  = 8 << 10
)

// New returns a server. The caller must arrange for the node to call Committed after each commit.
func New(cfg *Config) *Server {
	s := &Server{Config: *cfg, byPath: make(map[string]*method), indexes: indexes.New(cfg.Node.Store), shuttingDown: make(chan struct{})}
	s.indexes.SkipsLike260 = cfg.Node.Dialect.Generation == core.Generation260

	s.methods = slices.Concat(s.streamMethods(), s.severalMethods(), s.groupMethods(), s.nodeMethods())
	for i := range s.methods {
		m := &s.methods[i]
		s.byPath["/"+m.service+"/"+m.name] = m
	}
	return s
}

// Committed wakes the subscriptions to these streams. The writer calls it after each commit.
func (s *Server) Committed(streams []string) { s.watchers.wake(streams) }

// CancelCalls makes waiting calls, such as subscriptions, fail with the status that the server is shutting down.
func (s *Server) CancelCalls() { s.shutdownOnce.Do(func() { close(s.shuttingDown) }) }

// kurrent reports whether the server's gRPC API imitates KurrentDB 26.1.0. Otherwise, it imitates EventStoreDB 23.10.6.
func (s *Server) kurrent() bool { return s.Node.Dialect.Kurrent }

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := withTimeout(r.Context(), r.Header.Get("Grpc-Timeout"))
	defer cancel()

	c := &call{Server: s, ctx: ctx, request: r, body: r.Body, w: w, control: http.NewResponseController(w)}
	w.Header().Set("Content-Type", rpc.ContentType)

	defer s.calls.Add(-1)
	if s.calls.Add(1) > maxCalls {
		c.finish(rpc.NewStatus(rpc.ResourceExhausted, fmt.Sprintf("The server has reached its limit of %d open calls. Close some of them.", maxCalls)))
		return
	}

	defer c.release() // also after a panic
	err := c.serve()
	c.skipRequests(err)
	cancel()
	c.finish(err)
}

// serve authenticates the caller and runs the handler of the requested method.
func (c *call) serve() (err error) {
	c.method = c.byPath[c.request.URL.Path]
	if c.user, err = c.authenticate(); err != nil {
		return err
	}
	switch {
	case c.method == nil || c.request.Method != http.MethodPost:
		return rpc.NewStatus(rpc.Unimplemented, "Service is unimplemented.")
	case c.Node.IsShuttingDown():
		return errNotReady
	}

	// Clear the HTTP server's timeouts, which would otherwise abort long-lived subscriptions. Setting a deadline fails
	// only if the call is already over.
	_ = c.control.SetWriteDeadline(time.Time{})
	if c.method.bidirectional {
		_ = c.control.SetReadDeadline(time.Time{})
	}

	return c.method.serve(c)
}

// authenticate returns the user who made the call, or nil for an anonymous caller. Wrong credentials are an error even
// if the method needs no login.
func (c *call) authenticate() (*access.User, error) {
	login, password, ok := c.request.BasicAuth()
	switch anonymous := c.Users.Anonymous(); {
	case anonymous != nil || !ok: // a real server ignores bearer tokens, so we do too
		return anonymous, nil
	case len(login)+len(password) > maxCredentials:
		return nil, errUnauthenticated
	}

	u, err := c.Users.SignIn(dotnet.DecodeUTF8(login), dotnet.DecodeUTF8(password))
	switch {
	case errors.Is(err, users.ErrUnauthorized):
		return nil, errUnauthenticated
	case errors.Is(err, users.ErrOtherLogin):
		return nil, errOtherLogin
	}
	return u, err
}

// withTimeout applies the client's timeout to ctx. header is the value of grpc-timeout: up to eight digits and a unit,
// such as "100m". A missing or invalid value means no timeout.
func withTimeout(ctx context.Context, header string) (context.Context, context.CancelFunc) {
	if n := len(header) - 1; n >= 1 && n <= 8 {
		count, err := strconv.ParseUint(header[:n], 10, 32)
		unit := timeoutUnits[header[n]]
		if err == nil && unit > 0 && time.Duration(count) < maxTimeout/unit {
			return context.WithTimeout(ctx, time.Duration(count)*unit)
		}
	}
	return context.WithCancel(ctx)
}

const maxTimeout = 100_000 * time.Hour

var timeoutUnits = map[byte]time.Duration{
	'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond,
}

// statusOf converts a handler's error to the gRPC status that the client receives.
func (c *call) statusOf(err error) *rpc.Status {
	var status *rpc.Status
	switch {
	case err == nil:
		return &rpc.Status{}
	case errors.As(err, &status):
		return status
	case errors.Is(err, context.DeadlineExceeded):
		return rpc.NewStatus(rpc.DeadlineExceeded, err.Error())
	case errors.Is(err, context.Canceled):
		return rpc.NewStatus(rpc.Canceled, err.Error())
	}

	// Treat any other error as a failure of the store. Log the details, and give the client a generic message.
	c.Node.Log.LogAttrs(c.ctx, slog.LevelError, "cannot read the database", slog.Any("err", err))
	return rpc.NewStatus(rpc.Unknown, core.TextReadFailed)
}
