package health

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// watchTime is how long we watch a consumer for progress before we call it stalled. It must cover one checkpoint
	// interval, which by default is 2 s for a group and 1 s for a listener.
	watchTime = 2500 * time.Millisecond
	// sampleTTL is how long a check's observations stay valid for later checks. Comparing with an older sample would
	// show that a consumer made progress, but not whether it did so recently.
	sampleTTL = 30 * time.Second
)

// sample is a snapshot of the lag and progress of a consumer that should be running.
type sample struct {
	Item

	counters   map[string]int64 // if any of these is higher than in the previous sample, the consumer made progress
	progressed time.Time        // when the consumer last made progress according to the server, or zero

	// deliveries counts the messages that a group has sent, including retries. Its checkpoint should move at least
	// every perCheckpoint messages. So fewer deliveries than that may be real progress, even if no counter moves. We
	// treat twice as many with no movement as retries. In between, we draw no new conclusion.
	deliveries, perCheckpoint int64
}

// pace says whether a consumer keeps up with its stream.
type pace int

const (
	keepsUp   pace = iota // no event is known to have waited for StalledAfter or longer
	catchesUp             // events have waited too long, but the consumer is making progress
	stalls                // events have waited too long, and the consumer is making no progress
	isUnclear             // we saw no progress, but cannot tell whether its backlog is too old
)

// history remembers the latest sample of each consumer, so that the next sample can reveal progress.
type history struct {
	mu        sync.Mutex
	consumers map[consumerKey]progressState
}

type consumerKey struct {
	kind                           Kind
	stream, name, checkpointStream string
}

type progressState struct {
	counters    map[string]int64
	deliveries  int64
	baseline    int64     // the value of deliveries when we last saw the consumer make progress
	first, last time.Time // when the first and the latest sample were taken
	progressed  time.Time // when the consumer last made progress; zero if unknown
	delivered   time.Time // when we last saw deliveries that may be progress; reset if they prove to be retries
}

func (h *history) evictExpired() {
	maps.DeleteFunc(h.consumers, func(_ consumerKey, t progressState) bool { return time.Since(t.last) > sampleTTL })
}

// add compares a sample with the consumer's previous sample to detect progress, and returns the updated history.
func (h *history) add(s *sample) progressState {
	h.mu.Lock()
	defer h.mu.Unlock()

	key, now := consumerKey{s.Kind, s.Stream, s.Name, s.CheckpointStream}, time.Now()
	t, isKnown := h.consumers[key]
	if !isKnown {
		t.first = now
		t.deliveries = s.deliveries
		t.baseline = s.deliveries
	}

	hasGrown := !s.mayHaveBacklog()
	for name, n := range s.counters {
		if before, ok := t.counters[name]; ok && n > before {
			hasGrown = true
		}
	}
	switch {
	case hasGrown:
		t.progressed = now
		t.baseline = s.deliveries
	case s.deliveries > t.deliveries && s.deliveries-t.baseline < s.perCheckpoint:
		t.delivered = now
	case (s.deliveries-t.baseline)/2 >= s.perCheckpoint:
		t.delivered = time.Time{}
	}
	if s.progressed.After(t.progressed) {
		t.progressed = s.progressed
	}

	t.counters = s.counters
	t.deliveries = s.deliveries
	t.last = now
	if h.consumers == nil {
		h.consumers = map[consumerKey]progressState{}
	}
	h.consumers[key] = t
	return t
}

// watch determines whether a consumer is keeping up, catching up or stalled. If the sample s does not tell, it waits
// and measures again, at most twice. To measure, it calls refresh, which must update s and report success.
func (k *check) watch(ctx context.Context, s *sample, refresh func() bool) pace {
	limit := k.stalledAfter()
	for wait := time.Second; ; wait = watchTime {
		t := k.history.add(s)
		hasAge := !s.OldestWaiting.IsZero()
		left := min(watchTime, limit) - time.Since(t.first)
		hasProgress := time.Since(t.progressed) < limit || left <= 0 && time.Since(t.delivered) < limit
		hasLaggedForLimit := s.Lag != nil && *s.Lag > 0 && time.Since(t.first) >= limit
		switch {
		case !s.mayHaveBacklog(), hasAge && time.Since(s.OldestWaiting) < limit, hasProgress && !hasAge:
			return keepsUp
		case hasProgress:
			return catchesUp
		case left <= 0 && (hasAge || hasLaggedForLimit):
			return stalls
		case left <= 0:
			return isUnclear
		}

		if pause.For(ctx, min(wait, left)) != nil {
			return isUnclear
		}
		var ok bool
		k.withSlot(func() { ok = refresh() })
		if !ok {
			return isUnclear
		}
	}
}

// setPace sets a running consumer's health from how well it keeps up. advice is shown only if it is stalled.
func (i *Item) setPace(p pace, advice string) {
	switch p {
	case keepsUp:
		i.Verdict = OK
	case catchesUp:
		i.setBehind("It is catching up on older events; check that the age of the oldest waiting event is decreasing.")
	case stalls:
		i.set(Stalled, true, "%s", advice)
	case isUnclear:
		i.set(Unknown, false, "No progress was observed, but how long events have been waiting is unknown; run the check again.")
	}
}

func (i *Item) setBehind(advice string) {
	i.set(Behind, false, "%s", advice)
	if i.LagIsLowerBound && i.LagAtMost == nil {
		i.Detail += " The actual lag can be much higher than shown."
	}
}

// counterOf converts a checkpoint to a number that increases as the checkpoint advances.
func counterOf(c eventstore.Checkpoint) int64 {
	if p, ok := c.Position(); ok {
		// Add both parts. The events of one transaction share the same Commit, and differ only in Prepare.
		return p.Commit + p.Prepare
	}
	if n, ok := c.Number(); ok {
		return n
	}
	return -1
}
