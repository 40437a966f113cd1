package devserver

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/goeventstore/eventstore/server"
)

// nodes lets the same code control a cluster or a single server. Its methods are a subset of server.Cluster's.
type nodes interface {
	Runs(id int) bool
	Leader() (int, bool)
	Kill(id int) error
	Start(id int) error
	HoldProjections(id int) (release func(), err error)
	HoldIndexes(id int) (release func(), err error)
	WaitReady(ctx context.Context) error
	Done() <-chan struct{}
	Close() error
}

// startNodes starts a cluster of n nodes, or a single server if n is 0.
func startNodes(n int, cfg server.Config) (nodes, error) {
	if n > 0 {
		return server.StartCluster(n, cfg)
	}

	srv, err := server.Start(cfg)
	if err != nil {
		return nil, err
	}
	s := new(single)
	s.server.Store(srv)
	return s, nil
}

// single makes a standalone server look like a cluster whose only node has ID 0. Kill, Start and Close must not be
// called concurrently.
type single struct {
	server atomic.Pointer[server.Server]
}

func (s *single) Runs(int) bool {
	select {
	case <-s.Done():
		return false
	default:
		return true
	}
}

func (s *single) Start(int) error {
	if s.Runs(0) {
		return nil
	}

	next, err := s.server.Load().Restart()
	if err != nil {
		return err
	}
	s.server.Store(next)
	return nil
}

func (s *single) WaitReady(context.Context) error {
	if !s.Runs(0) {
		return errors.New("the server is down")
	}
	return nil
}

func (s *single) Leader() (int, bool)                 { return 0, s.Runs(0) }
func (s *single) Kill(int) error                      { return s.Close() }
func (s *single) HoldProjections(int) (func(), error) { return s.server.Load().HoldProjections(), nil }
func (s *single) HoldIndexes(int) (func(), error)     { return s.server.Load().HoldIndexes(), nil }
func (s *single) Done() <-chan struct{}               { return s.server.Load().Done() }
func (s *single) Close() error                        { return s.server.Load().Close() }
