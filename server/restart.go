package server

import "errors"

// Restart closes the server if it is still running, and returns a new one with the same configuration, addresses and
// events, even without Config.DB. As with a real server, clients must reconnect, and persistent subscriptions resume
// from their stored checkpoints. To test downtime, call [Server.Close] first and Restart later.
func (s *Server) Restart() (*Server, error) {
	if err := s.Close(); err != nil {
		return nil, err
	}

	cfg := *s.cfg
	s.pinAddresses(&cfg)

	log := s.core.Store
	if cfg.DB != "" {
		var err error
		if log, err = openStore(&cfg); err != nil {
			return nil, err
		}
	}

	next, err := start(&cfg, log)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return next, nil
}

// pinAddresses stores the server's actual listen addresses in cfg, so that a restart uses the same ports. Otherwise,
// port 0 would pick a different free port.
func (s *Server) pinAddresses(cfg *Config) {
	cfg.TCP = s.listener.Addr().String()
	if s.http != nil {
		cfg.HTTP = s.http.Addr()
	}
	if s.secure != nil {
		cfg.Secure = s.secure.Addr().String()
	}
}
