package groupservice

import "slices"

// Restart stops all groups and restarts them from their last checkpoints. Their consumers have to reconnect.
// If a group cannot be restarted, it keeps running, and so do the groups after it.
func (s *Service) Restart() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, old := range slices.Clone(s.entries) {
		settings := *old.Settings()
		g, err := s.add(&settings)
		if err != nil {
			return err
		}
		s.remove(old)
		s.readForGroup(g)
	}
	return nil
}
