package transport

import "github.com/goeventstore/eventstore/internal/client/appendqueue"

// describeServer returns how appends may be sent. A cluster before 23.10 can cut a request when its leader fails. So
// there are no batches with a cluster, unless Config.Batches asks for them, or it is known to be newer. Gossip says
// that, and so does a node over gRPC.
func (t *Transport) describeServer() appendqueue.Server {
	s := appendqueue.Server{Batches: t.members == nil && !t.hasCluster.Load() || t.GRPC && !t.mayCut.Load()}
	if nodes, ok := t.Resolver.(interface{ WriteGuarantees() (whole, ordered bool) }); ok { // a *cluster.Gossip
		s.Batches, s.KeepsOrder = nodes.WriteGuarantees()
	}
	s.KeepsOrder = s.KeepsOrder && t.Protocol().Ordered // an append can fail with its call while the next one is stored
	if t.Batches != nil {
		s.Batches = *t.Batches
	}
	return s
}

// noteCluster is called for a reply that only a node of a cluster sends.
func (t *Transport) noteCluster() {
	if t.members == nil && !t.hasCluster.Swap(true) {
		t.streams.updateServer()
	}
}
