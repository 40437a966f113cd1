package tcp

import (
	"log/slog"
	"net"
	"sync"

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
	refuse  func(f *messages.Frame) *pb.NotHandled // see Config

	subscriptions registry
	replies       replies        // only the writer's goroutine uses it
	running       sync.WaitGroup // the accept loops and the sessions

	mu       sync.Mutex
	sessions map[*session]struct{}
	closed   bool

	full throttle.Counter // too many connections
}

// Config says what a Server serves.
type Config struct {
	Node    *core.Node
	Users   *users.Service
	Groups  *groupservice.Service
	Dialect *core.Rules
	Log     *slog.Logger
	// Refuse returns the reply to a request that this node of a cluster does not serve, and nil if it does. Refuse is
	// nil without a cluster.
	Refuse func(f *messages.Frame) *pb.NotHandled
}

// New returns a server that does not accept connections yet.
func New(cfg *Config) *Server {
	return &Server{
		node: cfg.Node, users: cfg.Users, groups: cfg.Groups, dialect: cfg.Dialect, log: cfg.Log, refuse: cfg.Refuse,
		sessions: make(map[*session]struct{}),
	}
}

// Committed wakes the subscriptions that have events to deliver. The writer calls it after each commit.
func (s *Server) Committed(streams []string) { s.subscriptions.committed(streams) }

// Serve accepts connections in a new goroutine, until the listener is closed.
func (s *Server) Serve(l net.Listener) { s.running.Go(func() { s.accept(l) }) }

// Close ends all connections and waits for their goroutines. The listeners have to be closed before.
func (s *Server) Close() {
	s.mu.Lock()
	s.closed = true
	open := make([]*session, 0, len(s.sessions))
	for c := range s.sessions {
		open = append(open, c)
	}
	s.mu.Unlock()
	for _, c := range open {
		c.end(core.ErrClosed)
	}
	s.running.Wait()
}

// accept accepts connections until the listener is closed or the server ends.
func (s *Server) accept(l net.Listener) {
	for {
		conn, err := s.node.Accept(l)
		if err != nil {
			return
		}
		s.serveConn(conn)
	}
}

// removeSession removes an ended session.
func (s *Server) removeSession(c *session) {
	s.mu.Lock()
	delete(s.sessions, c)
	s.mu.Unlock()
}

// Connection has the statistics of a connection.
type Connection struct {
	Remote, Local string
	Received      int64 // bytes
}

// Connections returns the open connections.
func (s *Server) Connections() []Connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]Connection, 0, len(s.sessions))
	for c := range s.sessions {
		all = append(all, Connection{c.addr, c.conn.LocalAddr().String(), c.received.Load()})
	}
	return all
}

// DropSubscriptions ends all subscriptions and tells the clients.
func (s *Server) DropSubscriptions() { s.subscriptions.dropAll() }
