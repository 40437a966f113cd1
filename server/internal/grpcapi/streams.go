package grpcapi

func (s *Server) streamMethods() []method { return nil }
