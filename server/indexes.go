package server

// HoldIndexes makes the secondary indexes lag behind the log, as on a busy real server. Until you call release, new
// events appear in $all but not in reads of an index or subscriptions to one. If there are several holds, the oldest
// unreleased one applies. Calling release again has no effect. Only [Dialect260] and [Dialect261] have indexes.
func (s *Server) HoldIndexes() (release func()) { return s.grpc.HoldIndexes() }

// HoldIndexes calls [Server.HoldIndexes] on a running node. The hold is released when the node stops.
func (c *Cluster) HoldIndexes(id int) (release func(), err error) {
	n, err := c.node(id)
	if err != nil {
		return nil, err
	}
	return n.server.HoldIndexes(), nil
}

// HoldProjections makes the system projections lag behind the log, as on a busy real server. Until you call release, no
// links are written for new events. If there are several holds, the oldest unreleased one applies. Calling release
// again has no effect, and neither does a hold on a server without Config.Projections.
//
// [Server.WaitForProjections] and scavenges wait for the held events, but [Server.Close] does not. The next server that
// uses the same Config.DB writes their links.
func (s *Server) HoldProjections() (release func()) {
	if s.projections == nil {
		return func() {}
	}
	return s.projections.Hold()
}

// HoldProjections calls [Server.HoldProjections] on a running node. The hold is released when the node stops. Because
// only the leader writes links, hold every node if the links must keep lagging after a failover.
func (c *Cluster) HoldProjections(id int) (release func(), err error) {
	n, err := c.node(id)
	if err != nil {
		return nil, err
	}
	return n.server.HoldProjections(), nil
}
