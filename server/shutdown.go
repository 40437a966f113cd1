package server

import (
	"context"
	"log/slog"
	"time"
)

// After a client requests a shutdown, the server keeps replying NotReady for this long before it closes. A cluster node
// takes longer than a standalone server.
const (
	shutdownTime     = 80 * time.Millisecond
	nodeShutdownTime = 550 * time.Millisecond
)

// ShutDown handles a client's shutdown request as a real server does. The server rejects requests from now on.
//
// The caller must call the returned function, normally after sending its reply. That function drops all subscriptions
// and schedules the server to close a moment later, without waiting for it.
func (h *host) ShutDown() (finish func()) {
	if !h.core.StopServing() {
		return func() {}
	}
	return (*Server)(h).dropClientsAndClose
}

// dropClientsAndClose ends all subscriptions and waiting gRPC calls, and closes the server in the background after a
// delay.
func (s *Server) dropClientsAndClose() {
	s.tcp.DropSubscriptions()
	s.groups.StopAll()
	s.grpc.CancelCalls()

	after := shutdownTime
	if s.cluster != nil {
		after = nodeShutdownTime
	}
	go func() {
		select {
		case <-time.After(after):
		case <-s.stop: // the server is already closing
		}
		if err := s.Close(); err != nil {
			s.log.LogAttrs(context.Background(), slog.LevelError, "server did not shut down cleanly", slog.Any("err", err))
		}
	}()
}
