package runner

import (
	"math"
	"time"

	"github.com/goeventstore/eventstore/listener/internal/settings"
)

const (
	// maxTxTime is how long a transaction takes on further events. The cost of its commit is small by then, and other
	// writers do not wait long for its locks.
	maxTxTime = 250 * time.Millisecond
	// maxTxBytes is the memory of the events after which a transaction takes no more. Partitions divide it, so that together
	// they read no further ahead than their shared pages reach.
	maxTxBytes = 8 << 20
)

// txSize is how large the next transaction may be. A failure sets it to one event, and it doubles while transactions are
// full and quick. It outlasts a lease, because a transaction that is too large can cost the lease.
type txSize struct {
	events, maxEvents int
	time              time.Duration // after which it takes no further event
	safeTime          time.Duration // that does not endanger the lease
}

func newTxSize(cfg *settings.Settings) *txSize {
	size := &txSize{events: cfg.SaveEvery, maxEvents: cfg.SaveEvery, time: cfg.LeaseTTL / 3, safeTime: cfg.LeaseTTL / 3}
	if cfg.HasDefaultSaveEvery {
		size.maxEvents, size.time = math.MaxInt, min(size.time, cfg.SaveAfter, maxTxTime)
	}
	return size
}

func (s *txSize) doubled() int { return min(2*s.events, s.maxEvents) }

// adapt is called after a commit. Only the lease keeps a transaction below settings.DefaultSaveEvery events, because a distant
// database takes long for any transaction.
func (s *txSize) adapt(events int, took time.Duration) {
	switch {
	case took > s.safeTime:
		s.events = max(events/2, 1)
	case took > 2*s.time && events > settings.DefaultSaveEvery:
		s.events = max(events/2, settings.DefaultSaveEvery)
	case events < s.events, 2*took > s.safeTime:
	case took < s.time:
		s.events = s.doubled()
	case s.events < settings.DefaultSaveEvery:
		s.events = min(s.doubled(), settings.DefaultSaveEvery)
	}
}
