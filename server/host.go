package server

import (
	"context"
	"io"

	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/groupservice"
	"github.com/goeventstore/eventstore/server/internal/grpcapi"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// host gives the HTTP and gRPC APIs access to the server without adding public methods to Server. It implements
// httpapi.Host and grpcapi.Host.
type host Server

// State implements httpapi.Host.
func (h *host) State() quorum.State {
	if h.cluster == nil {
		return quorum.Master
	}
	return h.cluster.role.Load().state
}

// Serves implements httpapi.Host.
func (h *host) Serves() bool { return h.cluster == nil || h.cluster.serves() }

// LeaderGroups implements httpapi.Host.
func (h *host) LeaderGroups() *groupservice.Service {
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
func (h *host) Connections() []core.Connection { return h.tcp.Connections() }

// KnownMembers implements httpapi.Host.
func (h *host) KnownMembers() []httpapi.KnownMember {
	if h.cluster == nil {
		return nil
	}
	return h.cluster.cluster.knownBy(h.cluster.id)
}

// RewriteGossip implements httpapi.Host.
func (h *host) RewriteGossip(document []byte) []byte {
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
func (h *host) OnDisk() bool { return h.disk != nil }

// Backup implements httpapi.Host.
func (h *host) Backup(ctx context.Context, to func(size int64) io.Writer) error {
	return (*Server)(h).backup(ctx, to)
}

// Role implements grpcapi.Host.
func (h *host) Role() (quorum.State, *grpcapi.Address) {
	if h.cluster == nil {
		return quorum.Master, nil
	}

	role := h.cluster.role.Load()
	if role.leader == nil {
		return role.state, nil
	}

	leader, ok := h.cluster.redirectTarget(role)
	if !ok {
		return role.state, nil
	}
	return role.state, grpcAddress(leader)
}

func grpcAddress(node httpapi.Identity) *grpcapi.Address {
	at := node.Advertised().HTTP
	return &grpcapi.Address{Instance: node.Instance, Host: at.IP, Port: at.Port}
}

// Members implements grpcapi.Host.
func (h *host) Members() []grpcapi.Member {
	known := h.http.Members()
	members := make([]grpcapi.Member, len(known))
	for i := range known {
		m := &known[i]
		members[i] = grpcapi.Member{Address: *grpcAddress(m.Identity), State: m.State, Alive: m.Alive, Time: m.Time}
		members[i].Instance = m.Instance
	}
	return members
}

// Statistics implements grpcapi.Host.
func (h *host) Statistics() map[string]string { return h.http.Statistics() }

// Resign makes the server step down if it is the leader of a cluster. It does nothing on a standalone server, which
// would only elect itself again.
func (h *host) Resign() {
	if n := h.cluster; n != nil {
		n.cluster.lock().Resign(n.id)
		n.cluster.unlock()
	}
}

// SetPriority sets the server's priority in leader elections. It does nothing on a standalone server.
func (h *host) SetPriority(priority int) {
	if n := h.cluster; n != nil {
		n.cluster.lock().Prefer(n.id, priority)
		n.cluster.unlock()
	}
}
