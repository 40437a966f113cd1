package tcp

import (
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/users"
)

// Server serves clients that speak the TCP protocol. Each connection has a session.
type Server struct {
	node    *core.Node
	users   *users.Service
	groups  *groupservice.Service
	dialect *core.Rules
	log     *slog.Logger
	reject  func(f *messages.Frame) *pb.NotHandled // lets a cluster node reject requests; nil without a cluster

	subscriptions registry
	replies       replies        // used only by the goroutine that writes the log
	running       sync.WaitGroup // tracks the accept loops and the sessions

	mu       sync.Mutex
	sessions map[*session]struct{}
	closed   bool

	limitLog throttle.Counter // limits how often "too many connections" is logged
}

// Config holds the dependencies of a Server.
type Config struct {
	Node   *core.Node
	Users  *users.Service
	Groups *groupservice.Service
	// Reject lets a cluster node reject a request, for example because it is not the leader. It returns the reply to
	// send, or nil to serve the request. Leave it nil without a cluster.
	Reject func(f *messages.Frame) *pb.NotHandled
}

// New returns a server that does not accept connections yet.
func New(cfg *Config) *Server {
	return &Server{
		node:     cfg.Node,
		users:    cfg.Users,
		groups:   cfg.Groups,
		dialect:  cfg.Node.Dialect,
		log:      cfg.Node.Log,
		reject:   cfg.Reject,
		sessions: make(map[*session]struct{}),
	}
}

// Committed wakes the subscriptions that have events to deliver. The writer calls it after each commit.
func (s *Server) Committed(streams []string) { s.subscriptions.committed(streams) }

// Serve accepts connections in a new goroutine, until the listener is closed.
func (s *Server) Serve(l net.Listener) { s.running.Go(func() { s.accept(l) }) }

// Close closes all connections and waits for their goroutines. The caller must close the listeners first.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	open := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()

	for _, c := range open {
		c.end(core.ErrClosed)
	}
	s.running.Wait()
}

// accept accepts connections until the listener is closed or the server shuts down.
func (s *Server) accept(l net.Listener) {
	for {
		conn, err := s.node.Accept(l)
		if err != nil {
			return
		}
		s.serveConn(conn)
	}
}

func (s *Server) removeSession(c *session) {
	s.mu.Lock()
	delete(s.sessions, c)
	s.mu.Unlock()
}

// Connections returns the open connections.
func (s *Server) Connections() []core.Connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]core.Connection, 0, len(s.sessions))
	for c := range s.sessions {
		_, isSecure := c.conn.(*secure.Conn)
		all = append(all, core.Connection{Remote: c.addr, Local: c.conn.LocalAddr().String(), Received: c.received.Load(), Secure: isSecure})
	}
	return all
}

// DropSubscriptions drops all subscriptions and notifies their clients.
func (s *Server) DropSubscriptions() { s.subscriptions.dropAll() }
