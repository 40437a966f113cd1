package grpcapi

func (s *Server) nodeMethods() []method { return nil }
