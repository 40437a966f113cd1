package server

import (
	"github.com/goeventstore/eventstore/server/internal/grpcapi"
	"github.com/goeventstore/eventstore/server/internal/httpapi"
	"github.com/goeventstore/eventstore/server/internal/quorum"
)

// grpcHost gives the gRPC API access to the server without adding public methods to Server. It implements grpcapi.Host.
type grpcHost Server

// Role implements grpcapi.Host.
func (h *grpcHost) Role() (quorum.State, *grpcapi.Address) {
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

// ShutDown implements grpcapi.Host.
func (h *grpcHost) ShutDown() (finish func()) { return (*Server)(h).shutDown() }

// InCluster implements grpcapi.Host.
func (h *grpcHost) InCluster() bool { return h.cluster != nil }

// Members implements grpcapi.Host.
func (h *grpcHost) Members() []grpcapi.Member {
	known := h.http.Members()
	members := make([]grpcapi.Member, len(known))
	for i := range known {
		m := &known[i]
		members[i] = grpcapi.Member{Address: *grpcAddress(m.Identity), State: m.State, Alive: m.Alive, Time: m.Time}
		members[i].Instance = m.Instance
	}
	return members
}

// SetPriority implements grpcapi.Host.
func (h *grpcHost) SetPriority(priority int) { (*Server)(h).setPriority(priority) }

// Resign implements grpcapi.Host.
func (h *grpcHost) Resign() { (*Server)(h).resign() }

// Statistics implements grpcapi.Host.
func (h *grpcHost) Statistics() map[string]string { return h.http.Statistics() }
