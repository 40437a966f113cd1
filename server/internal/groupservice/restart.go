package groupservice

import "slices"

// Restart stops all groups and restarts them from their last checkpoints. Their consumers have to reconnect.
func (s *Service) Restart() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, old := range slices.Clone(s.entries) {
		settings := *old.Settings()
		s.remove(old)
		g, err := s.add(&settings)
		if err != nil {
			return err
		}
		s.readForGroup(g)
	}
	return nil
}
