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
	refreshTimeout = time.Second
	// partitionsTimeout is for a report and for a refresh in the background. The layout is loaded first, and then each partition. If
	// those loads never fitted into the limit, a listener that works would keep its last known position, and be called stalled.
	partitionsTimeout = 8 * time.Second

	refreshInterval = time.Second
	refreshRest     = 5 // after a slow refresh, the next one waits this many times as long as it took, up to longestRest
	longestRest     = 5 * time.Second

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
//
//nolint:contextcheck,nolintlint // it has a time limit instead of a context; contextcheck reads this line itself
func (v *View) Status() progress.Status {
	return v.activity(context.Background(), refreshTimeout, v.knowsOfOutage).Status
}

// Activity is Status for a report, which can wait.
func (v *View) Activity(ctx context.Context) progress.Activity {
	return v.activity(ctx, v.patience(), func() bool { return false })
}

// activity measures the read model unless this instance runs all of it.
func (v *View) activity(ctx context.Context, limit time.Duration, mustNotWait func() bool) progress.Activity {
	if len(v.parts) == 0 {
		v.refresh(ctx, limit, mustNotWait)
		return v.OwnActivity()
	}
	own := v.OwnActivity()
	if own.IsSubscribed {
		return own
	}
	v.refresh(ctx, limit, mustNotWait)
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
func (v *View) refresh(ctx context.Context, limit time.Duration, mustNotWait func() bool) {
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
		v.refreshNow(ctx, limit, &now)
		return
	}

	v.head.Tracker.NoteMeasured(&now, &progress.Measurement{Oldest: time.Now(), Failed: true}) // until the refresh says otherwise
	waiting, end := context.WithTimeout(ctx, outageWait)
	go func() {
		defer end()
		defer v.refreshing.Unlock()
		_ = timing.WhileOpen(ctx, v.cfg.Client, func(ctx context.Context) error {
			_ = v.publish(ctx, limit, &now, func(context.Context) (*progress.Model, error) { return nil, errNotLoaded }) // the server may work
			v.refreshNow(ctx, v.patience(), &now)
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
func (v *View) refreshNow(ctx context.Context, limit time.Duration, now *progress.Snapshot) {
	began := time.Now()
	err := v.publish(ctx, limit, now, v.loadModel)
	took := time.Since(began)
	v.hasTimedOut = err != nil && took >= refreshTimeout/2
	v.endedAt = time.Now()
	v.state = now.Changed
	v.freshUntil = time.Now().Add(min(max(refreshInterval, refreshRest*took), longestRest))
}

// storeShare returns how much of the time of a refresh the store may use. The rest is left for the server.
func (v *View) storeShare(limit time.Duration) time.Duration {
	if len(v.parts) == 0 {
		return limit / 2
	}
	return limit * 3 / 4
}

// patience returns the limit of a refresh for which Status does not wait.
func (v *View) patience() time.Duration {
	if len(v.parts) == 0 {
		return refreshTimeout
	}
	return partitionsTimeout
}

// publish gives the tracker a measurement. If load fails it uses the last known model, so that Status.Behind still grows with new
// events.
func (v *View) publish(ctx context.Context, limit time.Duration, now *progress.Snapshot, load func(context.Context) (*progress.Model, error)) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var loadErr error
	m, err := v.measure(ctx, func(ctx context.Context) (model *progress.Model, _ error) {
		ctx, cancel := context.WithTimeout(ctx, v.storeShare(limit))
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
