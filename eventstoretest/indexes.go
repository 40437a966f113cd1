package eventstoretest

// HoldIndexes keeps the secondary indexes behind the log until release is called; see server.Server.HoldIndexes. Only
// the dialect 26.1 has indexes, and only over gRPC. With a real server the test fails and ends.
func (s *Server) HoldIndexes() (release func()) {
	s.tb.Helper()
	if s.embedded == nil {
		s.tb.Fatalf("eventstoretest: the indexes of a real server cannot be held; use the option ForceEmbedded")
	}
	return s.embedded.HoldIndexes()
}

// HoldIndexes keeps the secondary indexes of a running node behind its log, until release is called or the node ends;
// see server.Server.HoldIndexes.
func (s *ClusterServer) HoldIndexes(id int) (release func()) {
	release, err := s.Cluster.HoldIndexes(id)
	if s.reportError(err); err != nil {
		return func() {}
	}
	return release
}

// HoldProjections keeps the system projections behind the log until release is called; see
// server.Server.HoldProjections. With a real server the test fails and ends.
func (s *Server) HoldProjections() (release func()) {
	s.tb.Helper()
	if s.embedded == nil {
		s.tb.Fatalf("eventstoretest: the projections of a real server cannot be held; use the option ForceEmbedded")
	}
	return s.embedded.HoldProjections()
}

// HoldProjections keeps the system projections of a running node behind its log, until release is called or the node
// ends; see server.Cluster.HoldProjections.
func (s *ClusterServer) HoldProjections(id int) (release func()) {
	release, err := s.Cluster.HoldProjections(id)
	if s.reportError(err); err != nil {
		return func() {}
	}
	return release
}
