package listener

import (
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// backlog is what Status.Lag and Status.Behind need besides the figures of the subscription. Listener.mu guards it.
type backlog struct {
	taken  int       // events that the subscription has returned, and that are not handled yet
	isBusy bool      // the listener does not wait for the subscription: it handles events, or saves their checkpoint
	oldest time.Time // when the oldest of the taken events was written, or the last one if all are handled
	end    int64     // the number after the last event of the stream, as watchEnd has read it; 0 if it has not

	first eventstore.Checkpoint // of the oldest taken event
}

// describeBacklog sets Heard, Lag and Behind. l.mu must be locked.
func (l *Listener) describeBacklog(s *Status) {
	b := &l.backlog
	s.Lag = -1
	if l.sub != nil {
		stats := l.sub.Stats()
		s.Heard, s.Lag = stats.Heard, stats.Lag
		if b.end > 0 {
			s.Lag = max(s.Lag, b.end-ordering.NextNumber(l.sub.Checkpoint()))
		}
		if s.Lag >= 0 {
			s.Lag += int64(b.taken)
		}
		if stats.Live && !b.isBusy {
			return
		}
	}
	if l.running && s.State != StateWaiting && !b.oldest.IsZero() {
		s.Behind = max(0, time.Since(b.oldest))
	}
}

// noteTaken notes how many events the listener has taken from the subscription and not handled yet. oldest is the first of
// them, or nil if there are none.
func (l *Listener) noteTaken(events int, oldest *eventstore.ResolvedEvent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.backlog.taken, l.backlog.isBusy = events, oldest != nil
	if oldest != nil {
		l.backlog.oldest, l.backlog.first = oldest.Original().Created, oldest.Checkpoint()
	}
}

// passed returns the point before which every event has been handled or left out. It can be far ahead of the checkpoint,
// which moves over events that are left out only from time to time. l.mu must be locked, and l.sub must not be nil.
func (l *Listener) passed() eventstore.Checkpoint {
	at := l.sub.Checkpoint()
	if l.backlog.taken > 0 {
		if p, ok := l.backlog.first.Position(); ok {
			at = eventstore.AtPosition(p)
		} else if n, ok := l.backlog.first.Number(); ok {
			at = eventstore.At(n)
		}
	}
	if ordering.After(at, l.status.Checkpoint) {
		return at
	}
	return l.status.Checkpoint
}

// noteNoBacklog notes that all events up to now are handled, unless the listener still has some.
func (l *Listener) noteNoBacklog() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.backlog.taken == 0 {
		l.backlog = backlog{oldest: time.Now()}
	}
}

// useSource is called when the listener has subscribed, and with nil when the subscription ends. l.mu must be locked.
func (l *Listener) useSource(sub source) {
	oldest := l.backlog.oldest
	hasCaughtUp := l.sub != nil && l.backlog.taken == 0 && l.sub.Stats().Live
	if oldest.IsZero() || hasCaughtUp {
		oldest = time.Now()
	}
	if l.rate.began.IsZero() {
		l.rate.began = time.Now()
	}
	l.sub, l.backlog = sub, backlog{oldest: oldest}
}

// endInterval is how often watchEnd looks at the listener.
const endInterval = 5 * time.Second

// watchEnd reads the end of the stream while the listener is behind, until ctx ends. The subscription learns of new events
// only when the listener takes some. So the lag would not grow while a handler fails or hangs.
func (l *Listener) watchEnd(ctx context.Context) {
	ctx = bookkeeping.Mark(ctx)
	for l.cfg.Stream != eventstore.AllStreams && pause.For(ctx, endInterval) == nil {
		end := eventstore.Start
		if l.Status().Behind >= endInterval {
			var err error
			if end, err = l.endOf(ctx, l.cfg.Stream); err != nil {
				continue // the subscription reports what is wrong with the stream
			}
		}
		l.mu.Lock()
		l.backlog.end = ordering.NextNumber(end)
		l.mu.Unlock()
	}
}
