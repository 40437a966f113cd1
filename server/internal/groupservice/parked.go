package groupservice

// The names of a group's parked stream and checkpoint stream consist of the prefix, the group's key and a suffix.
const (
	streamPrefix     = "$persistentsubscription-"
	parkedSuffix     = "-parked"
	checkpointSuffix = "-checkpoint"
)

// ParkedStream returns the name of the stream with the parked messages of a group.
func ParkedStream(stream, name string) string {
	return streamPrefix + Key(stream, name) + parkedSuffix
}

// ParkedCount returns how many messages of a group are parked.
func (s *Service) ParkedCount(stream, name string) int64 {
	info, err := s.node.View().Info(ParkedStream(stream, name))
	if !s.succeeded(err) || !info.Exists() {
		return 0
	}
	return max(info.Last+1-info.Min, 0)
}
