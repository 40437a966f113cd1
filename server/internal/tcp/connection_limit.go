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

// idleAfter is how long a client that has sent a frame may send no request before it can be closed to make room.
const idleAfter = time.Minute

// textNoRoom is the reply to a request on a spare connection.
const textNoRoom = "The server has reached its limit of 1,000 connections. Close some of them and retry."

var errMakesRoom = errors.New("idle connection evicted because the connection limit was reached")

// serveConn starts the session of a connection. If there are too many, it ends the one that has been idle for longest.
// If none is idle, the connection is a spare one, or is closed.
func (s *Server) serveConn(conn net.Conn) {
	c := newSession(s, conn)
	s.mu.Lock()
	a := core.Admit(s.sessions, s.idlest)
	c.spare = a.Spare
	refused := a.Refused || s.closed
	if !refused {
		s.sessions[c] = struct{}{}
	}
	s.mu.Unlock()
	if a.Full {
		if times, due := s.full.Happened(); due {
			s.log.LogAttrs(context.Background(), slog.LevelWarn, "too many connections",
				slog.String("addr", c.addr), slog.Int("limit", core.MaxConnections), slog.Int("times", times))
		}
	}
	if a.Evicted != nil {
		a.Evicted.end(errMakesRoom)
	}
	if refused {
		_ = conn.Close()
		return
	}
	c.start()
}

// idlest returns the session that makes room for another one, nil if all are in use. The caller has the lock.
func (s *Server) idlest() (idlest *session) {
	now := time.Now()
	var longest time.Duration
	for c := range s.sessions {
		idle := now.Sub(time.Unix(0, c.idleSince.Load()))
		switch {
		case !c.gotFrame.Load() && idle >= core.UnusedAfter:
			idle += firstFrameDeadline + idleAfter // it goes before those that were used
		case c.follows.Load() || idle < idleAfter:
			continue
		}
		if idle > longest {
			idlest, longest = c, idle
		}
	}
	return idlest
}

// noteRequest notes what a client does, for idlest.
func (c *session) noteRequest(command messages.Command) {
	switch command {
	case messages.HeartbeatRequest, messages.HeartbeatResponse:
		return
	case messages.SubscribeToStream, messages.FilteredSubscribeToStream, messages.ConnectToPersistentSubscription:
		c.follows.Store(true)
	default:
	}
	c.requests.Add(1)
}

// hasRoom reports whether the session may serve a request. A spare one may serve all requests as soon as other
// connections have ended. Only the read goroutine calls it.
func (c *session) hasRoom(command messages.Command) bool {
	if !c.spare || command == messages.Ping || command == messages.IdentifyClient { // version 3.9.3 refuses IdentifyClient itself
		return true
	}
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.spare = !core.HasRoom(len(c.server.sessions))
	return !c.spare
}
