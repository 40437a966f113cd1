package progress

import (
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// rate measures the handled events per second, with one counter for each of the last ten seconds.
type rate struct {
	startedAt time.Time // when the listener first subscribed
	seconds   [10]struct{ number, events int64 }
}

func (r *rate) add(events int) {
	number := int64(time.Since(r.startedAt) / time.Second)
	s := &r.seconds[number%int64(len(r.seconds))]
	if s.number != number {
		s.number = number
		s.events = 0
	}
	s.events += int64(events)
}

// perSecond returns the average rate over the last ten seconds, or since the first subscription if that is more recent.
func (r *rate) perSecond() float64 {
	now := time.Since(r.startedAt)
	first := max(0, int64(now/time.Second)+1-int64(len(r.seconds)))
	var events int64
	for _, s := range r.seconds {
		if s.number >= first {
			events += s.events
		}
	}
	if events == 0 || now == 0 {
		return 0
	}
	return float64(events) / (now.Seconds() - float64(first))
}

// speedWindow is roughly how far back we look to estimate how fast a listener is catching up.
const speedWindow = 10 * time.Second

// speed estimates how fast a listener is closing the gap to the end of its stream. Throughput alone would mislead: a
// listener that handles 100 events a second never catches up if 200 a second are written.
type speed struct{ older, newer, last sample }

type sample struct {
	offset, left float64
	time         time.Time
}

// offsetOf returns how many events of a stream, or bytes of the log, are before a checkpoint.
func offsetOf(at eventstore.Checkpoint) float64 {
	p, isPosition := at.Position()
	if isPosition {
		return float64(p.Commit)
	}
	return float64(ordering.NextNumber(at))
}

// addSample measures how far a listener is from the end of its stream. Call it right after fetching that end.
func (v *speed) addSample(at, end eventstore.Checkpoint) {
	now := sample{offset: offsetOf(at), left: offsetOf(end) - offsetOf(at), time: time.Now()}
	switch {
	// Start afresh on the first sample, or if the listener has gone back to rebuild its read model.
	case v.newer.time.IsZero() || now.offset < v.newer.offset:
		v.older = now
		v.newer = now
	case now.time.Sub(v.newer.time) >= speedWindow:
		v.older = v.newer
		v.newer = now
	}
	v.last = now
}

// remaining estimates how long the listener needs to catch up, or returns 0 if there is no estimate.
func (v *speed) remaining(at, end eventstore.Checkpoint) time.Duration {
	// Work out how much the backlog shrank between two samples. Don't use the arguments for this, because end may be
	// out of date. That would hide new events, and a growing backlog could seem to shrink.
	gained := v.older.left - v.last.left
	left := offsetOf(end) - offsetOf(at)
	if gained <= 0 || left <= 0 || time.Since(v.last.time) > speedWindow {
		return 0
	}
	return time.Duration(min(float64(v.last.time.Sub(v.older.time))*left/gained, math.MaxInt64/2))
}

// Fraction returns how much of a stream is before the checkpoint at, from 0 to 1, for Status.Progress.
func Fraction(at, end eventstore.Checkpoint) float64 {
	return min(offsetOf(at)/max(offsetOf(end), 1), 1)
}
