package server

// HoldIndexes keeps the secondary indexes behind the log, as on a busy real server. Events that are written from now on
// are in $all, but not in a read of an index or a subscription to one, until release is called. With several holds the
// oldest one counts that is not released. Further calls of release do nothing. Only Dialect261 has indexes.
func (s *Server) HoldIndexes() (release func()) { return s.grpc.HoldIndexes() }

// HoldIndexes is Server.HoldIndexes for a node that runs. The hold ends with the node.
func (c *Cluster) HoldIndexes(id int) (release func(), err error) {
	n, err := c.node(id)
	if err != nil {
		return nil, err
	}
	return n.server.HoldIndexes(), nil
}

// HoldProjections keeps the system projections behind the log, as on a busy real server. Events that are written from
// now on get no links until release is called. With several holds the oldest one counts that is not released. Further
// calls of release do nothing. Without Config.Projections the hold has no effect.
//
// WaitForProjections and scavenges wait for the held events. Close does not: the next server with the same Config.DB
// writes their links.
func (s *Server) HoldProjections() (release func()) {
	if s.projections == nil {
		return func() {}
	}
	return s.projections.Hold()
}

// HoldProjections is Server.HoldProjections for a node that runs. The hold ends with the node. Only the leader writes
// links, so hold all nodes if the links have to stay behind after an election.
func (c *Cluster) HoldProjections(id int) (release func(), err error) {
	n, err := c.node(id)
	if err != nil {
		return nil, err
	}
	return n.server.HoldProjections(), nil
}
