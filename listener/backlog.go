package listener

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// backlog is what Status.Lag and Status.Behind need besides the figures of the subscription. tracker.mu guards it.
type backlog struct {
	taken  int       // events that the subscription has returned, and that are not handled yet
	isBusy bool      // the listener does not wait for the subscription: it handles events, or saves their checkpoint
	oldest time.Time // when the oldest of the taken events was written, or the last one if all are handled

	first eventstore.Checkpoint // of the oldest taken event, or as far as a measurement has found none
	end   eventstore.Checkpoint // of the stream, as it was last read; Start if it was not

	isEmpty bool // the listener is not subscribed, and the last measurement has found no unhandled event
}

// describeBacklog sets Heard, Lag, Behind, Progress and Remaining, and what was measured. t.mu must be locked.
func (t *tracker) describeBacklog(s *Status) {
	b := &t.backlog
	s.Lag = -1
	at, end, isCaughtUp := s.Checkpoint, b.end, b.isEmpty
	if t.sub != nil {
		stats := t.sub.Stats()
		s.Heard, s.Lag = stats.Heard, stats.Lag
		end, isCaughtUp = ordering.Later(end, stats.End), stats.Live && !b.isBusy
		next := ordering.NextNumber(b.end)
		if next > 0 {
			s.Lag = max(s.Lag, next-ordering.NextNumber(t.sub.Checkpoint()))
		}
		if s.Lag >= 0 {
			s.Lag += int64(b.taken)
		}
	}
	model := t.now.readModel()
	if model != nil {
		at, s.Held = model.at.Checkpoint, model.held.summary
	}
	isWhole := t.part == nil && t.cfg.Partitions > 0
	if s.State == StateWaiting || !t.now.hasSubscribed || isWhole {
		s.Checkpoint = at
	}
	s.Progress = 1
	if !isCaughtUp {
		s.Progress, s.Remaining = fraction(at, end), t.speed.remaining(at, end)
	}
	if !isCaughtUp && !b.oldest.IsZero() {
		s.Behind = max(0, time.Since(b.oldest))
	}
	if s.Held != nil {
		s.Behind = max(s.Behind, time.Since(s.Held.Keys[0].Since))
	}
}

// noteMeasured takes a measurement, unless the state has changed since it began. After a failure, Status.Behind grows from
// the last one.
func (t *tracker) noteMeasured(state chan struct{}, began time.Time, m *measurement, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.now.changed != state || t.sub != nil {
		return
	}
	t.now.measured = cmp.Or(m.readModel, t.now.measured)
	if err != nil {
		t.backlog.oldest, t.backlog.isEmpty = cmp.Or(t.backlog.oldest, began), false
		return
	}
	t.backlog = backlog{oldest: began, first: ordering.Later(m.at.Checkpoint, m.end), end: m.end, isEmpty: m.next == nil}
	if m.next != nil {
		t.backlog.oldest = t.storedAt(m.next)
		if !m.isUnderived {
			t.backlog.first = placeOf(m.next)
		}
	}
	t.speed.note(m.at.Checkpoint)
}

// noteTaken notes how many events the listener has taken from the subscription and not handled yet. oldest is the first of
// them, or nil if there are none.
func (t *tracker) noteTaken(events int, oldest *eventstore.ResolvedEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.backlog.taken, t.backlog.isBusy = events, oldest != nil
	if oldest != nil {
		t.backlog.oldest, t.backlog.first = oldest.Original().Created, oldest.Checkpoint()
	}
}

// addTaken notes that the listener has taken one more event.
func (t *tracker) addTaken(e *eventstore.ResolvedEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := &t.backlog
	b.taken++
	if !b.isBusy {
		b.isBusy, b.oldest, b.first = true, e.Original().Created, e.Checkpoint()
	}
}

// passed returns the point before which every event has been handled or left out. It can be far ahead of the checkpoint,
// which moves over events that are left out only from time to time. t.mu must be locked.
func (t *tracker) passed() eventstore.Checkpoint {
	if t.sub == nil {
		return cmp.Or(t.backlog.first, t.now.status.Checkpoint)
	}
	at := t.sub.Checkpoint()
	if t.backlog.taken > 0 {
		p, isPosition := t.backlog.first.Position()
		n, isNumber := t.backlog.first.Number()
		if isPosition {
			at = eventstore.AtPosition(p)
		} else if isNumber {
			at = eventstore.At(n)
		}
	}
	return ordering.Later(t.now.status.Checkpoint, at)
}

// passedNow is passed for a caller that has not locked t.mu.
func (t *tracker) passedNow() eventstore.Checkpoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.passed()
}

// noteNoBacklog notes that all events up to now are handled, unless the listener still has some.
func (t *tracker) noteNoBacklog() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.backlog.taken == 0 {
		t.backlog = backlog{oldest: time.Now()}
	}
}

// useSource is called when the listener has subscribed, and with nil when the subscription ends. t.mu must be locked.
func (t *tracker) useSource(sub source) {
	next, hasCaughtUp := backlog{oldest: t.backlog.oldest}, t.backlog.isEmpty
	if t.sub != nil {
		stats := t.sub.Stats()
		next.end, hasCaughtUp = stats.End, t.backlog.taken == 0 && stats.Live
	}
	if next.oldest.IsZero() || hasCaughtUp {
		next.oldest = time.Now()
	}
	if t.rate.began.IsZero() {
		t.rate.began = time.Now()
	}
	t.sub, t.now.isSubscribed, t.now.measured, t.backlog = sub, sub != nil, nil, next
}

// endInterval is how often watchEnd looks at the listener.
const endInterval = 5 * time.Second

// watchEnd reads the end of the stream while the listener is behind, until ctx ends. The subscription learns of new events
// only when the listener takes some. So the lag would not grow while a handler fails or hangs.
func (t *tracker) watchEnd(ctx context.Context) {
	ctx = bookkeeping.Mark(ctx)
	for pause.For(ctx, endInterval) == nil {
		t.mu.Lock()
		t.speed.note(t.now.status.Checkpoint)
		t.mu.Unlock()
		end := eventstore.Start
		if t.report().Behind >= endInterval {
			err := invoke.Handler(func() (err error) { // the client's hooks can panic
				end, err = t.endOf(ctx, t.cfg.Stream)
				return err
			})
			if err != nil {
				continue // the subscription reports what is wrong with the stream
			}
		}
		t.mu.Lock()
		t.backlog.end = end
		t.mu.Unlock()
	}
}

// speedWindow is the shortest time over which the speed is averaged, once it was watched for that long.
const speedWindow = 10 * time.Second

// speed says how fast a checkpoint moves.
type speed struct{ older, newer sample }

// sample is the offset of a checkpoint at some time.
type sample struct {
	offset float64
	time   time.Time
}

// offsetOf returns how many events of a stream, or bytes of the log, are before a checkpoint.
func offsetOf(at eventstore.Checkpoint) float64 {
	p, isPosition := at.Position()
	if isPosition {
		return float64(p.Commit)
	}
	return float64(ordering.NextNumber(at))
}

func (v *speed) note(at eventstore.Checkpoint) {
	now := sample{offsetOf(at), time.Now()}
	switch {
	case v.newer.time.IsZero(), now.offset < v.newer.offset: // the read model is rebuilt
		v.older, v.newer = now, now
	case now.time.Sub(v.newer.time) >= speedWindow:
		v.older, v.newer = v.newer, now
	}
}

// remaining returns Status.Remaining.
func (v *speed) remaining(at, end eventstore.Checkpoint) time.Duration {
	moved, left := offsetOf(at)-v.older.offset, offsetOf(end)-offsetOf(at)
	if moved <= 0 || left <= 0 || v.older.time.IsZero() {
		return 0
	}
	return time.Duration(min(float64(time.Since(v.older.time))*left/moved, math.MaxInt64/2))
}

// fraction returns Status.Progress.
func fraction(at, end eventstore.Checkpoint) float64 {
	return min(offsetOf(at)/max(offsetOf(end), 1), 1)
}
