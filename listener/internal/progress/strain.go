package progress

import (
	"time"

	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/subscription"
)

// strainTime is how long the lag must grow, or the event store be out of reach, before another instance should try.
const strainTime = 2 * time.Minute

// lag is how far a runner was behind at one of the looks of WatchEnd.
type lag struct {
	at, left float64 // offsets
	age      time.Duration
}

// noteTrend requires t.mu to be locked.
func (t *Tracker) noteTrend() {
	if t.sub == nil {
		return
	}
	stats := t.sub.Stats()
	t.speed.note(t.now.At.Checkpoint, ordering.Later(t.backlog.end, stats.End))
	now := lag{at: t.speed.last.offset, left: t.speed.last.left, age: time.Since(t.backlog.oldest)}
	if !t.hasOldEvents(&stats) {
		t.trend = nil
		return
	}
	t.trend = append(t.trend, now)
	t.trend = t.trend[max(0, len(t.trend)-trendLength):]
}

const trendLength = int(strainTime/endInterval) + 1

// hasLostGround reports whether the lag has grown during the trend. If events arrive in bursts, it shrinks between two of them
// although the runner never catches up. t.mu must be locked.
func (t *Tracker) hasLostGround() bool {
	return len(t.trend) > 0 && t.trend[len(t.trend)-1].left > t.trend[0].left
}

// hasOldEvents reports whether an event has been waiting for more than a moment. Held events do not count. t.mu must be locked.
func (t *Tracker) hasOldEvents(stats *subscription.Stats) bool {
	// Between two calls of the handler the listener is not busy either, so only the buffer shows that events are waiting.
	isIdle := stats.Live && stats.Buffered == 0 && !t.backlog.isBusy
	return !isIdle && time.Since(t.backlog.oldest) >= endInterval
}

// IsBehind reports whether the runner has yet to catch up, apart from held events.
func (t *Tracker) IsBehind() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.sub == nil {
		return true
	}
	stats := t.sub.Stats()
	return !stats.Live || t.hasOldEvents(&stats)
}

// KeepsUp is true unless the runner has been subscribed and behind for all of the last two minutes.
func (t *Tracker) KeepsUp() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.trend) < trendLength
}

// IsCutOff reports whether this instance has not reached the event store for two minutes.
func (t *Tracker) IsCutOff() bool { return t.problems.Lasts(problems.ServerFails) >= strainTime }

// IsStrained reports whether another instance might do better: for two minutes, this one has not reached the event store, or it
// has handled events and still fallen further behind.
//
// Both the age and the amount of the unhandled events must have grown. The age alone grows in a rebuild that passes an import, and
// the amount alone when the log gets many events that the listener leaves out. A handler that hangs or fails does not count.
func (t *Tracker) IsStrained() bool {
	if t.IsCutOff() {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.trend) < trendLength {
		return false
	}
	before, now := t.trend[0], t.trend[trendLength-1]
	return now.at > before.at && now.left > before.left && now.age > before.age
}
