package health

import (
	"context"
	"sync"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

const (
	// watchTime is how long a consumer is watched before it is called stalled. By default, a group stores its checkpoint every
	// 2 s, and a listener every second.
	watchTime = 2500 * time.Millisecond
	// memoryTime is how long a sample is compared with later ones. After that, a difference does not say when the progress was.
	memoryTime = 30 * time.Second
)

// sample is one look at a consumer that should be working.
type sample struct {
	Item

	counters   map[string]int64 // the consumer has made progress if one has grown that both samples have
	progressed time.Time        // the last progress that the server knows of, or zero

	// A group counts its deliveries, with those that it repeats. Fewer than perCheckpoint of them may be progress. If
	// twice as many do not move a counter, they are repetitions.
	deliveries, perCheckpoint int64
}

// pace is the result of watching a consumer.
type pace int

const (
	keepsUp   pace = iota // no event has waited for StalledAfter
	catchesUp             // events have waited that long, but the consumer makes progress
	stalls                // events have waited that long, and it makes none
	isUnclear             // it has made no progress while it was watched, but the age of the events is not known
)

// history has the last sample of each consumer.
type history struct {
	mu     sync.Mutex
	tracks map[trackKey]track
}

type trackKey struct {
	kind                           Kind
	stream, name, checkpointStream string
}

type track struct {
	counters    map[string]int64
	deliveries  int64
	baseline    int64     // the deliveries when a counter last grew
	first, last time.Time // of the samples
	progressed  time.Time // zero if no progress is known
	delivered   time.Time // of the last deliveries that may be progress
}

func (h *history) forgetOld() {
	for key, t := range h.tracks {
		if time.Since(t.last) > memoryTime {
			delete(h.tracks, key)
		}
	}
}

func (h *history) add(s *sample) track {
	h.mu.Lock()
	defer h.mu.Unlock()
	key, now := trackKey{s.Kind, s.Stream, s.Name, s.CheckpointStream}, time.Now()
	t, isKnown := h.tracks[key]
	if !isKnown {
		t.first, t.deliveries, t.baseline = now, s.deliveries, s.deliveries
	}
	hasGrown := !s.mayWait()
	for name, n := range s.counters {
		before, ok := t.counters[name]
		hasGrown = hasGrown || ok && n > before
	}
	switch {
	case hasGrown:
		t.progressed, t.baseline = now, s.deliveries
	case s.deliveries > t.deliveries && s.deliveries-t.baseline < s.perCheckpoint:
		t.delivered = now
	case (s.deliveries-t.baseline)/2 >= s.perCheckpoint:
		t.delivered = time.Time{}
	}
	if s.progressed.After(t.progressed) {
		t.progressed = s.progressed
	}
	t.counters, t.deliveries, t.last = s.counters, s.deliveries, now
	if h.tracks == nil {
		h.tracks = map[trackKey]track{}
	}
	h.tracks[key] = t
	return t
}

// watch finds out whether a consumer makes progress. If s and the earlier checks leave that open, it calls again to update s, at
// most twice. again reports whether it has succeeded.
func (k *check) watch(ctx context.Context, s *sample, again func() bool) pace {
	limit := k.stalledAfter()
	for wait := time.Second; ; wait = watchTime {
		t := k.history.add(s)
		hasAge := !s.OldestWaiting.IsZero()
		left := min(watchTime, limit) - time.Since(t.first)
		hasProgress := time.Since(t.progressed) < limit || left <= 0 && time.Since(t.delivered) < limit
		switch {
		case !s.mayWait(), hasAge && time.Since(s.OldestWaiting) < limit, hasProgress && !hasAge:
			return keepsUp
		case hasProgress:
			return catchesUp
		case left <= 0 && (hasAge || s.Lag != nil && *s.Lag > 0 && time.Since(t.first) >= limit):
			return stalls
		case left <= 0, pause.For(ctx, min(wait, left)) != nil:
			return isUnclear
		}
		var ok bool
		if k.limited(func() { ok = again() }); !ok {
			return isUnclear
		}
	}
}

// setPace sets the verdict of a consumer that should be working. advice is for one that is stalled.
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

// counterOf returns a number that grows with a checkpoint.
func counterOf(c eventstore.Checkpoint) int64 {
	if p, ok := c.Position(); ok {
		return p.Commit + p.Prepare // only Prepare grows inside a transaction
	}
	if n, ok := c.Number(); ok {
		return n
	}
	return -1
}
