package devserver

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore/server"
)

// change calls f with the lock, so that no reset and no other change happens meanwhile.
func (s *Server) change(f func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return errors.New("the server is shutting down")
	}
	return f()
}

// reset replaces the nodes by new ones with the same addresses.
func (s *Server) reset(r *http.Request) error {
	err := s.change(func() error {
		if err := s.closeNodes(); err != nil {
			return err
		}
		return s.startNodes()
	})
	if err != nil {
		return err
	}
	return s.ready(r)
}

func (s *Server) ready(r *http.Request) error {
	if err := s.current().WaitReady(r.Context()); err != nil {
		return fmt.Errorf("not ready: %w; start, resume or heal the nodes first", err)
	}
	return nil
}

// always returns a route for a function that cannot fail.
func always(f func()) func(*http.Request) error {
	return func(*http.Request) error { f(); return nil }
}

// onNode returns a route that changes the node that its path names.
func (s *Server) onNode(f func(id int) error) func(*http.Request) error {
	return func(r *http.Request) error {
		id, err := s.findNode(r.Context(), r.PathValue("node"))
		if err == nil {
			err = s.change(func() error { return f(id) })
		}
		if errors.Is(err, server.ErrNoNode) {
			return fmt.Errorf("node %d is down: start it first", id)
		}
		return err
	}
}

// findNode returns the number of a node. For the name leader, it waits until a cluster has one.
func (s *Server) findNode(ctx context.Context, name string) (int, error) {
	if name != "leader" {
		id, err := strconv.Atoi(name)
		if err != nil || id < 0 || id >= len(s.addresses) {
			return 0, refuse(http.StatusNotFound, "there is no node %q: use a number from 0 to %d, or leader", name, len(s.addresses)-1)
		}
		return id, nil
	}
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		if id, ok := s.current().Leader(); ok || s.cfg.Cluster == 0 {
			return id, nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return 0, fmt.Errorf("there is no leader: %w; start, resume or heal a majority of the nodes first", context.Cause(ctx))
		}
	}
}

func (s *Server) kill(id int) error {
	if err := s.nodes.Kill(id); !errors.Is(err, server.ErrNoNode) { // a node that is down stays down
		return err
	}
	return nil
}

func (s *Server) start(id int) error {
	err := s.nodes.Start(id)
	s.projections.renew()
	s.indexes.renew()
	return err
}

// asCluster returns nodes as a cluster, or an error if they are a single server.
func asCluster(n nodes) (*server.Cluster, error) {
	if c, ok := n.(*server.Cluster); ok {
		return c, nil
	}
	return nil, errors.New("this fault needs a cluster: start the server with --cluster 3")
}

// inCluster returns a change for onNode that only a cluster supports.
func (s *Server) inCluster(f func(c *server.Cluster, id int) error) func(id int) error {
	return func(id int) error {
		c, err := asCluster(s.nodes)
		if err != nil {
			return err
		}
		return f(c, id)
	}
}

func isolate(c *server.Cluster, id int) error { return c.Partition(id) }

func (s *Server) heal(*http.Request) error {
	c, err := asCluster(s.current())
	if err == nil {
		c.Heal()
	}
	return err
}

// elect makes the node of the query the leader. Without one, it tries the nodes after the leader in turn.
func (s *Server) elect(r *http.Request) error {
	c, err := asCluster(s.current())
	if err != nil {
		return err
	}
	if query := r.URL.Query(); query.Has("node") {
		id, err := s.findNode(r.Context(), query.Get("node"))
		if err != nil {
			return err
		}
		return c.Elect(r.Context(), id)
	}
	leader, err := s.findNode(r.Context(), "leader")
	if err != nil {
		return err
	}
	failures := []error{errors.New("no other node can become the leader")}
	for i := 1; i < c.Nodes(); i++ {
		if err = c.Elect(r.Context(), (leader+i)%c.Nodes()); err == nil {
			return nil
		}
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// setDelay returns a route that sets a delay to the duration in its query.
func (s *Server) setDelay(d *delay, hold func(n nodes, id int) (release func(), err error)) func(*http.Request) error {
	return func(r *http.Request) error {
		text := r.URL.Query().Get("by")
		by, err := time.ParseDuration(text)
		if err != nil || by < 0 || by > maxDelay {
			return refuse(http.StatusBadRequest, "the parameter by must be a duration from 0 to 10m, such as by=500ms, got %q", text)
		}
		return s.change(func() error {
			n := s.nodes // a reset ends the delay
			d.set(by, func() (releases []func()) {
				for id := range s.addresses {
					if release, err := hold(n, id); err == nil { // it fails for a node that is down
						releases = append(releases, release)
					}
				}
				return releases
			})
			return nil
		})
	}
}
