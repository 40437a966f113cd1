package grpcapi

func (s *Server) severalMethods() []method { return nil }
