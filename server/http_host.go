package server

import (
	"context"
	"io"

	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// httpHost gives the HTTP API access to the server without adding public methods to Server. It implements httpapi.Host.
type httpHost Server

// State implements httpapi.Host.
func (h *httpHost) State() quorum.State {
	if h.cluster == nil {
		return quorum.Master
	}
	return h.cluster.role.Load().state
}

// Serves implements httpapi.Host.
func (h *httpHost) Serves() bool { return h.cluster == nil || h.cluster.serves() }

// LeaderGroups implements httpapi.Host.
func (h *httpHost) LeaderGroups() *groupservice.Service {
	if h.State() == quorum.Master {
		return h.groups
	}
	leader, err := h.cluster.cluster.node(h.cluster.role.Load().leaderID)
	if err != nil {
		return nil
	}
	return leader.server.groups
}

// Connections implements httpapi.Host.
func (h *httpHost) Connections() []httpapi.Connection {
	var all []httpapi.Connection
	for _, c := range h.tcp.Connections() {
		all = append(all, httpapi.Connection(c))
	}
	return all
}

// ShutDown implements httpapi.Host.
func (h *httpHost) ShutDown() (finish func()) { return (*Server)(h).shutDown() }

// Members implements httpapi.Host.
func (h *httpHost) Members() []httpapi.KnownMember {
	if h.cluster == nil {
		return nil
	}
	return h.cluster.cluster.knownBy(h.cluster.id)
}

// RewriteGossip implements httpapi.Host.
func (h *httpHost) RewriteGossip(document []byte) []byte {
	if h.cluster == nil {
		return document
	}

	c := h.cluster.cluster
	c.mu.Lock()
	rewrite := c.rewriteGossip
	c.mu.Unlock()

	if rewrite == nil {
		return document
	}
	return rewrite(h.cluster.id, document)
}

// OnDisk implements httpapi.Host.
func (h *httpHost) OnDisk() bool { return h.disk != nil }

// Backup implements httpapi.Host.
func (h *httpHost) Backup(ctx context.Context, to func(size int64) io.Writer) error {
	return (*Server)(h).backup(ctx, to)
}

// SetPriority implements httpapi.Host.
func (h *httpHost) SetPriority(priority int) { (*Server)(h).setPriority(priority) }

// Resign implements httpapi.Host.
func (h *httpHost) Resign() { (*Server)(h).resign() }
