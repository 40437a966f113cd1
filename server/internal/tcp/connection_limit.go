package tcp

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// idleAfter is how long a previously active client must go without a request before its connection can be evicted.
const idleAfter = time.Minute

// textConnectionLimit is the error sent to a client whose connection exceeds the connection limit.
const textConnectionLimit = "The server has reached its limit of 1,000 connections. Close some of them and retry."

var errEvicted = errors.New("idle connection evicted because the connection limit was reached")

// serveConn starts a session for a new connection. At the connection limit, it evicts the connection that has been idle
// longest. If none is idle, a few extra connections are allowed for health checks only, and any more are closed.
func (s *Server) serveConn(conn net.Conn) {
	c := newSession(s, conn)

	s.mu.Lock()
	a := core.Admit(s.sessions, s.idlest)
	c.overLimit = a.Spare
	rejected := a.Rejected || s.closed
	if !rejected {
		s.sessions[c] = struct{}{}
	}
	s.mu.Unlock()

	if a.Full {
		if times, due := s.limitLog.Happened(); due {
			s.log.LogAttrs(context.Background(), slog.LevelWarn, "too many connections",
				slog.String("addr", c.addr), slog.Int("limit", core.MaxConnections), slog.Int("times", times))
		}
	}
	if a.Evicted != nil {
		a.Evicted.end(errEvicted)
	}

	if rejected {
		_ = conn.Close()
		return
	}
	c.start()
}

// idlest returns the idle session to evict at the connection limit, or nil if all are in use. The caller holds s.mu.
func (s *Server) idlest() (idlest *session) {
	now := time.Now()
	var longest time.Duration
	for c := range s.sessions {
		idle := now.Sub(time.Unix(0, c.idleSince.Load()))
		switch {
		case !c.gotFrame.Load() && idle >= core.UnusedAfter:
			idle += firstFrameDeadline + idleAfter // prefer to evict a connection that never sent a frame
		case c.hasSubscribed.Load() || idle < idleAfter:
			continue
		}
		if idle > longest {
			idlest, longest = c, idle
		}
	}
	return idlest
}

// recordRequest records client activity, so that connections in use are not evicted as idle. Heartbeats do not count.
func (c *session) recordRequest(command messages.Command) {
	switch command {
	case messages.HeartbeatRequest, messages.HeartbeatResponse:
		return
	case messages.SubscribeToStream, messages.FilteredSubscribeToStream, messages.ConnectToPersistentSubscription:
		c.hasSubscribed.Store(true)
	default:
	}
	c.requests.Add(1)
}

// withinConnectionLimit reports whether the connection limit allows this session to serve a command. A connection over
// the limit is restricted to health checks until enough other connections have closed. Only the read goroutine calls
// it.
func (c *session) withinConnectionLimit(command messages.Command) bool {
	// Let IdentifyClient pass too. Only versions that do not know this command check it here, and they reject it later.
	if !c.overLimit || command == messages.Ping || command == messages.IdentifyClient {
		return true
	}

	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.overLimit = !core.HasCapacity(len(c.server.sessions))
	return !c.overLimit
}
