package progress

import (
	"cmp"
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// backlog describes the events that the listener has not handled yet. Status.Lag and Status.Behind are computed from it
// and from the subscription's statistics. Tracker.mu guards it.
type backlog struct {
	taken  int  // number of events received from the subscription and not handled yet
	isBusy bool // the listener is handling events or saving their checkpoint, not waiting for new ones
	// oldest is when the oldest unhandled event was written. It is out of date until we have received that event.
	oldest time.Time

	// first is the position of the oldest unhandled event. While subscribed, we take it from the events that we
	// receive. Otherwise we ask the server, and use the end of the stream if nothing in it is unhandled.
	first eventstore.Checkpoint
	end   eventstore.Checkpoint // the last known end of the stream; the zero value if unknown

	isEmpty bool // our last query of the server found nothing left to handle; ignored while subscribed
}

// Model says which events a read model has.
type Model struct {
	At    history.Point // the checkpoint; with partitions, the slowest partition's
	Held  *held.Set
	Parts []history.Point // the checkpoint of each partition; nil without partitions
}

// Model returns the last state of the read model that this instance knows, or nil.
func (s *Snapshot) Model() *Model {
	if s.measured != nil || !s.HasSubscribed {
		return s.measured
	}
	return &Model{At: s.At, Held: s.Held}
}

// Measurement is what an observer has read from the store and the server while the runner is not subscribed.
type Measurement struct {
	Model   *Model                // nil if it could not be loaded
	End     eventstore.Checkpoint // end of the followed stream
	First   eventstore.Checkpoint // no event before it is unhandled
	Oldest  time.Time             // when the oldest unhandled event was stored, or else when measuring started
	IsEmpty bool                  // there is no unhandled event
	Failed  bool                  // the measurement failed, so only Model and Oldest are set
}

// RecordMeasurement stores a measurement, unless the runner is subscribed or its state has changed since before, the
// snapshot from the measurement's start. If m.Failed is set, Status.Behind keeps growing from its last known value.
func (t *Tracker) RecordMeasurement(before *Snapshot, m *Measurement) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.now.Changed != before.Changed || t.sub != nil {
		return
	}
	t.now.measured = cmp.Or(m.Model, t.now.measured)
	if m.Failed {
		t.backlog.oldest = cmp.Or(t.backlog.oldest, m.Oldest)
		t.backlog.isEmpty = false
		return
	}
	t.backlog = backlog{oldest: m.Oldest, first: m.First, end: m.End, isEmpty: m.IsEmpty}
	t.speed.addSample(m.Model.At.Checkpoint, m.End)
}

// describeBacklog fills in the fields of s that say how far behind the listener is. t.mu must be locked.
func (t *Tracker) describeBacklog(s *Status) {
	b := &t.backlog
	s.Lag = -1
	at := s.Checkpoint
	end := b.end
	isCaughtUp := b.isEmpty

	if t.sub != nil {
		stats := t.sub.Stats()
		s.Heard = stats.Heard
		s.Lag = stats.Lag
		end = ordering.Later(end, stats.End)
		isCaughtUp = stats.Live && !b.isBusy

		next := ordering.NextNumber(b.end)
		if next > 0 {
			s.Lag = max(s.Lag, next-ordering.NextNumber(t.sub.Checkpoint()))
		}
		if s.Lag >= 0 {
			s.Lag += int64(b.taken)
		}
	}

	// Prefer the progress that we last loaded from the store, if any. Our own is stale while another instance handles
	// the events.
	model := t.now.Model()
	if model != nil {
		at = model.At.Checkpoint
		s.Held = model.Held
	}
	isWhole := !t.cfg.IsPartition() && t.cfg.Partitions > 0
	if s.State == Waiting || !t.now.HasSubscribed || isWhole {
		s.Checkpoint = at
	}

	s.Progress = 1
	if !isCaughtUp {
		s.Progress = Fraction(at, end)
	}
	if !isCaughtUp && !t.hasLagGrown() {
		s.Remaining = t.speed.remaining(at, end)
	}
	if !isCaughtUp && !b.oldest.IsZero() {
		s.Behind = max(0, time.Since(b.oldest))
	}
	if s.Held.Len() > 0 {
		s.Behind = max(s.Behind, time.Since(s.Held.Oldest().Created))
	}
}

// RecordTaken records how many events the listener has taken from the subscription and not handled yet. oldest is the
// first of them, or nil if there are none.
func (t *Tracker) RecordTaken(events int, oldest *eventstore.ResolvedEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.backlog.taken = events
	t.backlog.isBusy = oldest != nil
	if oldest != nil {
		t.backlog.oldest = oldest.Original().Created
		t.backlog.first = oldest.Checkpoint()
	}
}

// AddTaken records that the listener has taken one more event from the subscription.
func (t *Tracker) AddTaken(e *eventstore.ResolvedEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := &t.backlog
	b.taken++
	if !b.isBusy {
		b.isBusy = true
		b.oldest = e.Original().Created
		b.first = e.Checkpoint()
	}
}

// passed returns the position before which every event has been handled or filtered out. t.mu must be locked.
func (t *Tracker) passed() eventstore.Checkpoint {
	if t.sub == nil {
		return cmp.Or(t.backlog.first, t.now.At.Checkpoint)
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
	return ordering.Later(t.now.At.Checkpoint, at)
}

// RecordNoBacklog records that the listener has caught up. It does nothing while a taken event is still unhandled.
func (t *Tracker) RecordNoBacklog() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.backlog.taken == 0 {
		t.backlog = backlog{oldest: time.Now()}
	}
}

// useSource switches the tracker to a new subscription, or to none if sub is nil. It keeps the stream's end and the age
// of the oldest unhandled event, so that Status goes on showing the lag. t.mu must be locked.
func (t *Tracker) useSource(sub settings.Source) {
	next := backlog{oldest: t.backlog.oldest}
	hasCaughtUp := t.backlog.isEmpty
	if t.sub != nil {
		stats := t.sub.Stats()
		next.end = stats.End
		hasCaughtUp = t.backlog.taken == 0 && stats.Live
	}
	if next.oldest.IsZero() || hasCaughtUp {
		next.oldest = time.Now()
	}

	if t.rate.startedAt.IsZero() {
		t.rate.startedAt = time.Now()
	}
	t.sub = sub
	t.now.IsSubscribed = sub != nil
	t.now.measured = nil
	t.trend = nil
	t.backlog = next
}

// endInterval is how often WatchEnd samples the listener's lag.
const endInterval = 5 * time.Second

// WatchEnd periodically reads the end of the stream while the listener is behind, until ctx is done. Otherwise the lag
// would not grow while a handler fails or hangs, as the subscription learns of new events only when some are taken.
func (t *Tracker) WatchEnd(ctx context.Context) {
	ctx = bookkeeping.Mark(ctx)
	for pause.For(ctx, endInterval) == nil {
		end := eventstore.Start
		// To save requests, ask the server only while the listener is behind. The first test can miss that, because
		// Behind briefly drops to zero between two handler calls. IsBehind covers that gap.
		if t.Status().Behind >= endInterval || t.IsBehind() {
			err := invoke.Handler(func() (err error) { // turns a panic in a user's client hook into an error
				end, err = t.cfg.EndOf(ctx, t.cfg.Stream)
				return err
			})
			if err != nil {
				continue // skip this sample; if the stream is unreadable, the subscription will report that
			}
		}

		t.mu.Lock()
		t.backlog.end = end
		t.recordTrend()
		t.mu.Unlock()
	}
}
