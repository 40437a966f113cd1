package eventstoretest

// HoldIndexes makes the secondary indexes lag behind the log until release is called; see [server.Server.HoldIndexes].
// Indexes require dialect 26.0 or 26.1, and gRPC. With a real server, it fails the test immediately.
func (s *Server) HoldIndexes() (release func()) {
	s.tb.Helper()
	if s.embedded == nil {
		s.tb.Fatalf("eventstoretest: the indexes of a real server cannot be held; use the ForceEmbedded option, without External")
	}
	return s.embedded.HoldIndexes()
}

// HoldIndexes makes a running node's secondary indexes lag behind its log until release is called or the node stops;
// see [server.Server.HoldIndexes].
func (s *ClusterServer) HoldIndexes(id int) (release func()) {
	release, err := s.Cluster.HoldIndexes(id)
	s.reportError(err)
	if err != nil {
		return func() {}
	}
	return release
}

// HoldProjections makes the system projections lag behind the log until release is called; see
// [server.Server.HoldProjections]. With a real server, it fails the test immediately.
func (s *Server) HoldProjections() (release func()) {
	s.tb.Helper()
	if s.embedded == nil {
		s.tb.Fatalf("eventstoretest: the projections of a real server cannot be held; use the ForceEmbedded option, without External")
	}
	return s.embedded.HoldProjections()
}

// HoldProjections makes a running node's system projections lag behind its log until release is called or the node
// stops; see [server.Cluster.HoldProjections].
func (s *ClusterServer) HoldProjections(id int) (release func()) {
	release, err := s.Cluster.HoldProjections(id)
	s.reportError(err)
	if err != nil {
		return func() {}
	}
	return release
}
