package grpcapi

func (s *Server) groupMethods() []method { return nil }
