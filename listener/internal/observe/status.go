package observe

import (
	"cmp"
	"context"
	"time"

	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/progress"
)

const (
	refreshTimeout  = time.Second // half of it is for the store
	refreshInterval = time.Second
	refreshRest     = 5 // after a slow refresh, the next one waits this many times as long as it took
)

// Activity implements Listener.Status. It measures the read model unless this instance runs all of it.
func (v *View) Activity() progress.Activity {
	if len(v.parts) == 0 {
		v.refresh()
		return v.ownActivity()
	}
	own := v.ownActivity()
	if own.IsSubscribed {
		return own
	}
	v.refresh()
	return own.WithModelOf(v.head.Tracker)
}

// ownActivity describes the runners of this instance, and makes no request.
func (v *View) ownActivity() progress.Activity {
	if len(v.parts) == 0 {
		return v.head.Tracker.Activity()
	}
	trackers := make([]*progress.Tracker, len(v.parts))
	for i, part := range v.parts {
		trackers[i] = part.Tracker
	}
	return progress.Sum(v.head.Tracker, trackers)
}

// refresh measures the read model for Status, unless the listener is subscribed or another call has just done that.
func (v *View) refresh() {
	now, began := v.head.Tracker.Snapshot(), time.Now()
	if now.IsSubscribed {
		return
	}
	isFree := v.refreshing.TryLock()
	if !isFree {
		return
	}
	defer v.refreshing.Unlock()
	if now.Changed == v.state && began.Before(v.freshUntil) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), refreshTimeout)
	defer cancel()
	m, err := v.measure(ctx, func(ctx context.Context) (*progress.Model, error) { return v.loadOrGuess(ctx, &now), nil })
	v.head.Tracker.NoteMeasured(&now, v.summarize(&m, began, err))
	v.state = now.Changed
	v.freshUntil = time.Now().Add(max(refreshInterval, refreshRest*time.Since(began)))
}

// loadOrGuess returns the last known model if the store fails, so that Status.Behind still grows with new events.
func (v *View) loadOrGuess(ctx context.Context, now *progress.Snapshot) *progress.Model {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout/2)
	defer cancel()
	model, err := v.loadModel(ctx)
	if err != nil {
		return cmp.Or(now.Model(), &progress.Model{At: history.Point{Checkpoint: v.cfg.From}, Held: held.None})
	}
	return model
}

// summarize returns what the tracker keeps of a measurement.
func (v *View) summarize(m *measurement, began time.Time, err error) *progress.Measurement {
	if err != nil {
		return &progress.Measurement{Model: m.model, Oldest: began, Failed: true}
	}
	first, oldest := ordering.Later(m.model.At.Checkpoint, m.end), began
	if m.next != nil {
		oldest = v.finder.storedAt(m.next)
	}
	if m.next != nil && !m.isUnderived {
		first = eventinfo.Place(m.next)
	}
	return &progress.Measurement{Model: m.model, End: m.end, First: first, Oldest: oldest, IsEmpty: m.next == nil}
}
