package devserver

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/goeventstore/eventstore/server"
)

// change runs f under the lock, so that it cannot overlap with a reset or another change. n is the server or cluster
// that the request was meant for. If n has since been replaced or closed, change returns an error without calling f.
func (s *Server) change(n nodes, f func() error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.nodes != n {
		return errResetOrStopped
	}
	return f()
}

var errResetOrStopped = errors.New("the server was reset or stopped while this request was waiting")

// reset replaces the nodes with fresh nodes on the same addresses. Other requests block until the new nodes are ready.
func (s *Server) reset(r *http.Request, _ nodes) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return errResetOrStopped
	}

	if err := s.closeNodes(); err != nil {
		return statusError{err, http.StatusInternalServerError}
	}

	if err := s.startNodes(); err != nil { //nolint:contextcheck // it does not wait
		return statusError{err, http.StatusInternalServerError}
	}
	if err := s.nodes.WaitReady(r.Context()); err != nil {
		return statusError{err, http.StatusInternalServerError}
	}
	return nil
}

// wait blocks until all running nodes are ready. A paused or isolated node can never become ready, so if there is such
// a node, wait only blocks until an unaffected node is the leader.
func (s *Server) wait(r *http.Request, n nodes) error {
	isImpaired := func(node nodeState) bool { return node.Running && (node.Paused || node.Isolated) }
	if slices.ContainsFunc(s.state().Nodes, isImpaired) {
		_, err := awaitLeader(r.Context(), n, func(id int) bool { return !isImpaired(s.state().Nodes[id]) })
		return err
	}

	if err := n.WaitReady(r.Context()); err != nil {
		return fmt.Errorf("not ready: %w; start a majority of the nodes first", err)
	}
	return nil
}

// always returns a route handler that calls f and always succeeds.
func always(f func()) serveFunc {
	return func(*http.Request, nodes) error { f(); return nil }
}

// onNode returns a route handler that calls f, under the lock, for the node named in the URL path.
func (s *Server) onNode(f func(id int) error) serveFunc {
	return func(r *http.Request, n nodes) error {
		id, err := s.findNode(r.Context(), n, r.PathValue("node"))
		if err != nil {
			return err
		}

		err = s.change(n, func() error { return f(id) })
		if errors.Is(err, server.ErrNoNode) {
			return fmt.Errorf("node %d is down: start it first", id)
		}
		return err
	}
}

// findNode resolves a node name, which is a number or "leader", to a node ID. For "leader", it waits until the cluster
// has elected a leader.
func (s *Server) findNode(ctx context.Context, n nodes, name string) (int, error) {
	id, err := strconv.Atoi(name)
	switch {
	case name == "leader" && s.cfg.Cluster == 0:
		return 0, nil
	case name == "leader":
		return awaitLeader(ctx, n, func(int) bool { return true })
	case err != nil || id < 0 || id >= len(s.addresses):
		return 0, reject(http.StatusNotFound, "there is no node %q: use a number from 0 to %d, or leader", name, len(s.addresses)-1)
	default:
		return id, nil
	}
}

// awaitLeader polls until the cluster has a leader for which accept returns true, and returns that leader's ID.
func awaitLeader(ctx context.Context, n nodes, accept func(id int) bool) (int, error) {
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()

	for {
		if id, ok := n.Leader(); ok && accept(id) {
			return id, nil
		}
		select {
		case <-ticker.C:
		case <-n.Done():
			return 0, errResetOrStopped
		case <-ctx.Done():
			return 0, fmt.Errorf("there is no leader: %w; start, resume or heal a majority of the nodes first", context.Cause(ctx))
		}
	}
}

func (s *Server) kill(id int) error {
	delete(s.paused, id)
	if err := s.nodes.Kill(id); !errors.Is(err, server.ErrNoNode) { // it is fine if the node is already down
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

// asCluster returns n as a cluster, or an error if n is a single server.
func asCluster(n nodes) (*server.Cluster, error) {
	if c, ok := n.(*server.Cluster); ok {
		return c, nil
	}
	return nil, errors.New("this fault requires a cluster: start the server with --cluster 3")
}

// inCluster wraps f, an action such as pausing a node, so that it fails unless the server is a cluster. After f
// succeeds, the wrapper sets flags[id] to value, for example to remember that the node is now paused.
func (s *Server) inCluster(f func(c *server.Cluster, id int) error, flags map[int]bool, value bool) func(id int) error {
	return func(id int) error {
		c, err := asCluster(s.nodes)
		if err != nil {
			return err
		}
		if err := f(c, id); err != nil {
			return err
		}
		flags[id] = value
		return nil
	}
}

func isolate(c *server.Cluster, id int) error { return c.Partition(id) }

func (s *Server) heal(_ *http.Request, n nodes) error {
	c, err := asCluster(n)
	if err != nil {
		return err
	}

	return s.change(n, func() error {
		c.Heal()
		clear(s.isolated)
		return nil
	})
}

// elect moves leadership to the node given by the "node" query parameter. Without that parameter, it tries each other
// node in order, starting after the current leader.
func (s *Server) elect(r *http.Request, n nodes) error {
	c, err := asCluster(n)
	if err != nil {
		return err
	}

	if query := r.URL.Query(); query.Has("node") {
		id, err := s.findNode(r.Context(), n, query.Get("node"))
		if err != nil {
			return err
		}
		return c.Elect(r.Context(), id)
	}

	leader, err := s.findNode(r.Context(), n, "leader")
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

// setDelay returns a route handler that sets delay d to the duration in the "by" query parameter.
func (s *Server) setDelay(d *delay, hold func(n nodes, id int) (release func(), err error)) serveFunc {
	return func(r *http.Request, n nodes) error {
		text := r.URL.Query().Get("by")
		by, err := time.ParseDuration(text)
		if err != nil || by < 0 || by > maxDelay {
			return reject(http.StatusBadRequest, "the by parameter must be a duration from 0 to 10m, such as by=500ms, got %q", text)
		}

		return s.change(n, func() error {
			d.set(by, func() (releases []func()) {
				for id := range s.addresses {
					if release, err := hold(n, id); err == nil { // an error means that the node is down, so skip it
						releases = append(releases, release)
					}
				}
				return releases
			})
			return nil
		})
	}
}
