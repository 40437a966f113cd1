package server

import (
	"context"
	"log/slog"
	"time"
)

// How long a server, and a node of a cluster, still replies with NotReady after it was told to shut down.
const (
	shutdownTime     = 80 * time.Millisecond
	nodeShutdownTime = 550 * time.Millisecond
)

// shutDown begins to end the server, like a real one that is told to shut down over HTTP. From now on it refuses
// requests. The caller sends its reply and then calls rest, which ends all subscriptions and closes the server a
// moment later. rest does not wait.
func (s *Server) shutDown() (rest func()) {
	if !s.core.StopServing() {
		return func() {}
	}
	return s.dropClientsAndClose
}

func (s *Server) dropClientsAndClose() {
	s.tcp.DropSubscriptions()
	s.groups.EndAll()
	s.grpc.EndCalls()
	after := shutdownTime
	if s.cluster != nil {
		after = nodeShutdownTime
	}
	go func() {
		select {
		case <-time.After(after):
		case <-s.stop: // Close was called
		}
		if err := s.Close(); err != nil {
			s.log.LogAttrs(context.Background(), slog.LevelError, "server did not shut down cleanly", slog.Any("err", err))
		}
	}()
}
