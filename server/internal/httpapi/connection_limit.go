package httpapi

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/internal/base/throttle"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// connections are the open connections of the HTTP side.
type connections struct {
	mu   sync.Mutex
	open map[net.Conn]*connection
	full throttle.Counter
}

// connection is the state of a connection. The lock of connections guards it.
type connection struct {
	waitsSince time.Time // for a request; zero while it serves one
	spare      bool      // only serves health checks
}

// connectionKey is the key of the connection in the context of its requests.
type connectionKey struct{}

// add adds a connection. If there are too many, it closes the one that has waited for a request for longest. If none
// waits, the new one is a spare one. It returns false if there is no room for that either.
func (s *connections) add(conn net.Conn, log *slog.Logger) (*connection, bool) {
	s.mu.Lock()
	a := core.Admit(s.open, s.idlest)
	c := &connection{waitsSince: time.Now(), spare: a.Spare}
	if !a.Refused {
		s.open[conn] = c
	}
	s.mu.Unlock()
	if a.Full {
		if times, due := s.full.Happened(); due {
			log.LogAttrs(context.Background(), slog.LevelWarn, "too many HTTP connections",
				slog.String("addr", conn.RemoteAddr().String()), slog.Int("limit", core.MaxConnections), slog.Int("times", times))
		}
	}
	if a.Evicted != nil {
		_ = a.Evicted.Close()
	}
	return c, !a.Refused
}

// idlest returns the connection that makes room for another one, nil if all are in use. The caller has the lock.
func (s *connections) idlest() (idlest net.Conn) {
	now := time.Now()
	longest := core.UnusedAfter
	for conn, c := range s.open {
		if idle := now.Sub(c.waitsSince); !c.waitsSince.IsZero() && idle >= longest {
			idlest, longest = conn, idle
		}
	}
	return idlest
}

// changed notes whether a connection waits for a request.
func (s *connections) changed(conn net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.open[conn]
	switch {
	case c == nil: // it was closed to make room
	case state == http.StateActive:
		c.waitsSince = time.Time{}
	case state == http.StateIdle:
		c.waitsSince = time.Now()
	default:
		delete(s.open, conn)
	}
}

// isSpare reports whether a request came on a spare connection and there is still no room for it.
func (s *connections) isSpare(r *http.Request) bool {
	c, ok := r.Context().Value(connectionKey{}).(*connection)
	if !ok {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.spare = c.spare && !core.HasRoom(len(s.open))
	return c.spare
}

// roomCheck refuses requests on spare connections that are not health checks.
type roomCheck struct {
	next        http.Handler
	connections *connections
}

// ServeHTTP implements http.Handler.
func (g *roomCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if g.connections.isSpare(r) {
		w.Header().Set("Connection", "close")
		if r.URL.Path != "/ping" && !strings.HasPrefix(r.URL.Path, "/health/") {
			http.Error(w, "the server has reached its limit of 1,000 HTTP connections: close some of them and retry", http.StatusServiceUnavailable)
			return
		}
	}
	g.next.ServeHTTP(w, r)
}

// connContext is called with each new connection, before its goroutine starts.
func (h *Server) connContext(ctx context.Context, conn net.Conn) context.Context {
	c, ok := h.connections.add(conn, h.api.log)
	if !ok {
		_ = conn.Close()
	}
	return context.WithValue(ctx, connectionKey{}, c)
}

// connState follows the connections. Serve calls it with StateNew before a connection has a goroutine, and that
// goroutine calls it at its end.
func (h *Server) connState(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		h.running.Add(1)
		_ = conn.SetReadDeadline(time.Now().Add(headerDeadline)) // early patches of Go 1.26 wait for the first bytes without one
		return
	case http.StateIdle:
		_ = conn.SetReadDeadline(time.Time{}) // HTTP/2 would keep that deadline until its first request
	case http.StateClosed, http.StateHijacked:
		h.running.Done()
	default:
	}
	h.connections.changed(conn, state)
}
