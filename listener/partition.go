package listener

import (
	"hash/crc32"
	"log/slog"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/sharedpages"
)

// partition makes a Listener one partition of another. It has its own checkpoint, lease and held events, and picks its keys.
type partition struct {
	number int // from 0
	whole  *Listener
	pages  sharedpages.Pager // of the present run
}

const maxPartitions = 256

// partitionOf is a stored format. The key comes from storedKey.
func partitionOf(key string, partitions int) int {
	return int(int64(crc32.ChecksumIEEE([]byte(key))) % int64(partitions))
}

// partitionName returns a name such as "partition-3", or "" for a whole listener.
func (s *settings) partitionName() string {
	if s.part == nil {
		return ""
	}
	return partitionName(s.part.number)
}

func partitionName(number int) string { return "partition-" + strconv.Itoa(number) }

// inPartition appends the name of a partition, which may be empty, to that of a checkpoint or a stream.
func inPartition(name, partition string) string {
	if partition == "" {
		return name
	}
	return name + "/" + partition
}

// checkpointName returns the name of the checkpoint and the lease.
func (s *settings) checkpointName() string { return inPartition(s.cfg.Name, s.partitionName()) }

// forPartition returns the settings of a partition of l.
func (l *Listener) forPartition(number int) *settings {
	s := *l.settings
	s.part = &partition{number: number, whole: l}
	s.cfg.OnInit, s.cfg.Logger = nil, s.cfg.Logger.With(slog.Int("partition", number))
	s.cfg.Pick = func(e eventstore.ResolvedEvent) bool { return l.partitionFor(e) == number }
	return &s
}

// noPartition gets the events that the handler does not.
const noPartition = maxPartitions

// partitionFor returns the partition of an event that Config.Where matches. It calls Config.Pick and Config.Key, which can panic.
func (s *settings) partitionFor(e eventstore.ResolvedEvent) int {
	isLeftOut := s.cfg.Pick != nil && !s.cfg.Pick(e)
	if isLeftOut || s.isOwnFailure(&e) {
		return noPartition
	}
	return s.partitionByKey(e)
}

func (s *settings) partitionByKey(e eventstore.ResolvedEvent) int {
	return partitionOf(storedKey(s.cfg.Key(e)), s.cfg.Partitions)
}

// route implements sharedpages.Cache.Route. After a panic all partitions get the event, and report the panic.
func (s *settings) route(e eventstore.ResolvedEvent) int {
	if !e.All && !filters.Matches(s.filter, &e) {
		return noPartition
	}
	filters.Unresolve(s.filter, &e)
	number := sharedpages.All
	_ = invoke.Handler(func() error {
		number = s.partitionFor(e)
		return nil
	})
	return number
}
