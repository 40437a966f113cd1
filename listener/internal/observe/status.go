package observe

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
	"github.com/goeventstore/eventstore/listener/internal/held"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

const (
	refreshTimeout  = time.Second // half of it is for the store
	refreshInterval = time.Second
	refreshRest     = 5 // after a slow refresh, the next one waits this many times as long as it took

	// outageWait is how long Status waits for a refresh during an outage. A store that still works can answer in that time.
	outageWait = time.Millisecond
	// outageMemory is how long one failure counts as a sign of an outage. It is longer than the interval of a usual monitor.
	outageMemory = 5 * time.Minute
)

var (
	errReconnecting = errors.New("the client is reconnecting")
	errNotLoaded    = errors.New("the store was not asked")
)

// Status implements Listener.Status.
//
// A health page calls it for one listener after the other, and is needed most during an outage. So it does not wait for a refresh
// that would probably time out. That runs in the background, and the next call gets its result.
func (v *View) Status() progress.Status { return v.activity(v.knowsOfOutage).Status }

// Activity is Status for a report, which can wait.
func (v *View) Activity() progress.Activity { return v.activity(func() bool { return false }) }

// activity measures the read model unless this instance runs all of it.
func (v *View) activity(mustNotWait func() bool) progress.Activity {
	if len(v.parts) == 0 {
		v.refresh(mustNotWait)
		return v.OwnActivity()
	}
	own := v.OwnActivity()
	if own.IsSubscribed {
		return own
	}
	v.refresh(mustNotWait)
	return own.WithModelOf(v.head.Tracker)
}

// OwnActivity describes the runners of this instance, and makes no request.
func (v *View) OwnActivity() progress.Activity {
	if len(v.parts) == 0 {
		return v.head.Tracker.Activity()
	}
	trackers := make([]*progress.Tracker, len(v.parts))
	for i, part := range v.parts {
		trackers[i] = part.Tracker
	}
	return progress.Sum(v.head.Tracker, trackers)
}

// refresh measures the read model, unless the listener is subscribed or another call has just done that.
func (v *View) refresh(mustNotWait func() bool) {
	now := v.head.Tracker.Snapshot()
	if now.IsSubscribed {
		return
	}
	isFree := v.refreshing.TryLock()
	if !isFree {
		return
	}
	if now.Changed == v.state && time.Now().Before(v.freshUntil) {
		v.refreshing.Unlock()
		return
	}
	if !mustNotWait() {
		defer v.refreshing.Unlock()
		v.refreshNow(context.Background(), &now)
		return
	}

	v.head.Tracker.NoteMeasured(&now, &progress.Measurement{Oldest: time.Now(), Failed: true}) // until the refresh says otherwise
	waiting, end := context.WithTimeout(context.Background(), outageWait)
	go func() {
		defer end()
		defer v.refreshing.Unlock()
		_ = timing.WhileOpen(context.Background(), v.cfg.Client, func(ctx context.Context) error {
			_ = v.publish(ctx, &now, func(context.Context) (*progress.Model, error) { return nil, errNotLoaded }) // the server may work
			v.refreshNow(ctx, &now)
			return nil
		})
	}()
	<-waiting.Done()
}

// knowsOfOutage reports whether the server or the store has stopped answering. v.refreshing must be locked.
func (v *View) knowsOfOutage() bool {
	failedAt := v.head.Tracker.Problems().StoreFailedAt()
	hasFailedSinceRefresh := failedAt.After(v.endedAt) && time.Since(failedAt) < outageMemory
	hasJustTimedOut := v.hasTimedOut && time.Since(v.endedAt) < outageMemory
	return v.isReconnecting() || hasFailedSinceRefresh || hasJustTimedOut
}

func (v *View) isReconnecting() bool { return v.cfg.Client.State().Phase == eventstore.Reconnecting }

// refreshNow measures the read model, and notes how that went. v.refreshing must be locked.
func (v *View) refreshNow(ctx context.Context, now *progress.Snapshot) {
	began := time.Now()
	err := v.publish(ctx, now, v.loadModel)
	took := time.Since(began)
	v.hasTimedOut = err != nil && took >= refreshTimeout/2
	v.endedAt = time.Now()
	v.state = now.Changed
	v.freshUntil = time.Now().Add(max(refreshInterval, refreshRest*took))
}

// publish gives the tracker a measurement. If load fails it uses the last known model, so that Status.Behind still grows with new
// events.
func (v *View) publish(ctx context.Context, now *progress.Snapshot, load func(context.Context) (*progress.Model, error)) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	var loadErr error
	m, err := v.measure(ctx, func(ctx context.Context) (model *progress.Model, _ error) {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout/2)
		defer cancel()
		model, loadErr = load(ctx)
		if loadErr != nil {
			model = cmp.Or(now.Model(), &progress.Model{At: history.Point{Checkpoint: v.cfg.From}, Held: held.None})
		}
		if v.isReconnecting() {
			return model, errReconnecting
		}
		return model, nil
	})
	v.head.Tracker.NoteMeasured(now, v.summarize(&m, began, err))
	return cmp.Or(loadErr, err)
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
