package progress

import (
	"time"

	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/problems"
	"github.com/goeventstore/eventstore/subscription"
)

// unhealthyAfter is how long the lag must grow, or the event store be unreachable, before this instance counts as
// unhealthy. An unhealthy instance may offer its work to the others.
const unhealthyAfter = 2 * time.Minute

type lagSample struct {
	at, left float64       // amount already handled, and amount still to handle: in events, or bytes for $all
	age      time.Duration // age of the oldest unhandled event
}

// recordTrend adds the current lag to t.trend, the history that shows whether the listener is falling behind. If the
// listener is keeping up, it clears that history instead. t.mu must be locked.
func (t *Tracker) recordTrend() {
	if t.sub == nil {
		return
	}

	stats := t.sub.Stats()
	t.speed.addSample(t.now.At.Checkpoint, ordering.Later(t.backlog.end, stats.End))
	now := lagSample{at: t.speed.last.offset, left: t.speed.last.left, age: time.Since(t.backlog.oldest)}
	if !t.hasOldEvents(&stats) {
		t.trend = nil
		return
	}
	t.trend = append(t.trend, now)
	t.trend = t.trend[max(0, len(t.trend)-trendLength):]
}

// trendLength is how many lag samples we keep: enough to see whether the lag has grown for as long as unhealthyAfter.
const trendLength = int(unhealthyAfter/endInterval) + 1

// hasLagGrown reports whether the lag has grown over the whole sampled period, of up to two minutes. A shorter view
// would mislead: the lag shrinks between bursts of events even if the listener never catches up. t.mu must be locked.
func (t *Tracker) hasLagGrown() bool {
	return len(t.trend) > 0 && t.trend[len(t.trend)-1].left > t.trend[0].left
}

// hasOldEvents reports whether an event has been waiting for the handler for several seconds (endInterval). It ignores
// events that were postponed after a failure. t.mu must be locked.
func (t *Tracker) hasOldEvents(stats *subscription.Stats) bool {
	// A listener that is not busy may just be between two handler calls. It is idle only if nothing is buffered either.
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

// IsDisconnected reports whether this instance has been unable to reach the event store for two minutes.
func (t *Tracker) IsDisconnected() bool {
	return t.problems.Lasts(problems.ServerFails) >= unhealthyAfter
}

// IsUnhealthy reports whether another instance might do better: for two minutes, this one has not reached the event
// store, or it has handled events and still fallen further behind.
//
// Both the age and the amount of the unhandled events must have grown. The age alone grows in a rebuild that passes an
// import, and the amount alone when the log gets many events that the listener leaves out. A handler that hangs or
// fails does not count.
func (t *Tracker) IsUnhealthy() bool {
	if t.IsDisconnected() {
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
