package progress

import (
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
)

// rate counts the handled events of each of the last seconds.
type rate struct {
	began   time.Time // when the listener first subscribed
	seconds [10]struct{ number, events int64 }
}

func (r *rate) add(events int) {
	number := int64(time.Since(r.began) / time.Second)
	s := &r.seconds[number%int64(len(r.seconds))]
	if s.number != number {
		s.number, s.events = number, 0
	}
	s.events += int64(events)
}

func (r *rate) perSecond() float64 {
	now := time.Since(r.began)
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

// speedWindow is the shortest time over which the speed is averaged, once it was watched for that long.
const speedWindow = 10 * time.Second

// speed says how fast the distance to the end of the stream shrinks. The speed of the checkpoint alone would promise an end to a
// listener whose stream grows faster than that.
type speed struct{ older, newer, last sample }

// sample is the offset of a checkpoint, and its distance to the end, at a time when the end was just read.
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

func (v *speed) note(at, end eventstore.Checkpoint) {
	now := sample{offsetOf(at), offsetOf(end) - offsetOf(at), time.Now()}
	switch {
	case v.newer.time.IsZero(), now.offset < v.newer.offset: // the read model is rebuilt
		v.older, v.newer = now, now
	case now.time.Sub(v.newer.time) >= speedWindow:
		v.older, v.newer = v.newer, now
	}
	v.last = now
}

// remaining returns Status.Remaining. It takes the speed from the samples only: between two of them the checkpoint moves and the
// known end does not, so every listener would seem to gain.
func (v *speed) remaining(at, end eventstore.Checkpoint) time.Duration {
	gained, left := v.older.left-v.last.left, offsetOf(end)-offsetOf(at)
	if gained <= 0 || left <= 0 || time.Since(v.last.time) > speedWindow {
		return 0
	}
	return time.Duration(min(float64(v.last.time.Sub(v.older.time))*left/gained, math.MaxInt64/2))
}

// Fraction returns Status.Progress for a checkpoint and the end of its stream.
func Fraction(at, end eventstore.Checkpoint) float64 {
	return min(offsetOf(at)/max(offsetOf(end), 1), 1)
}
