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
	// refreshTimeout is the usual time limit for measuring how far the listener is behind.
	refreshTimeout = time.Second
	// partitionsTimeout is the time limit for measuring the lag of a listener with partitions, in the background or for
	// a status report. It is long because we must load one checkpoint per partition. If that timed out, we would keep
	// showing old progress, and a healthy listener would look stalled.
	partitionsTimeout = 8 * time.Second

	// These set how long we cache the listener's lag, which is costly to measure: five times as long as measuring took,
	// but between one and five seconds. A change of state, such as a pause, invalidates the cache.
	refreshInterval    = time.Second
	refreshPauseFactor = 5
	maxRefreshPause    = 5 * time.Second

	// outageWait is how long Status waits for a new lag measurement if the store or the server seems to be down. It is
	// tiny so that Status does not hang. It is not zero, because a store that has recovered may answer in time.
	outageWait = time.Millisecond
	// outageMemory is how long we assume that the store or the server is still down after a failed request. It exceeds
	// a typical monitoring interval, so that the monitor's next call of Status does not block on the same outage.
	outageMemory = 5 * time.Minute
)

var (
	errReconnecting = errors.New("the client is reconnecting")
	errNotLoaded    = errors.New("the store was not asked")
)

// Status implements Listener.Status. A health page calls it for one listener after the other, and is needed most during
// an outage. So a refresh that would probably time out runs in the background, and the next call gets its result.
//
//nolint:contextcheck,nolintlint // it has a time limit instead of a context; contextcheck reads this line itself
func (v *View) Status() progress.Status {
	return v.activity(context.Background(), refreshTimeout, v.knowsOfOutage).Status
}

// Activity returns the status and the other facts that a report needs. It waits for a refresh even during an outage.
func (v *View) Activity(ctx context.Context) progress.Activity {
	return v.activity(ctx, v.longTimeout(), func() bool { return false })
}

// activity returns the listener's state and progress. If the whole listener runs in this process, the answer comes from
// memory. Otherwise it asks the checkpoint store and the server.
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

// refresh updates the cached measurement of how far the listener is behind, if that is stale. If mustNotWait returns
// true, the update runs in the background.
func (v *View) refresh(ctx context.Context, limit time.Duration, mustNotWait func() bool) {
	now := v.head.Tracker.Snapshot()
	if now.IsSubscribed { // a subscribed listener tracks its own lag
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

	// Show the listener as behind until the background measurement finishes, by recording a failed one now. Otherwise
	// our caller could see an outdated "caught up".
	v.head.Tracker.RecordMeasurement(&now, &progress.Measurement{Oldest: time.Now(), Failed: true})

	waiting, cancel := context.WithTimeout(ctx, outageWait)
	go func() {
		defer cancel()
		defer v.refreshing.Unlock()
		// Measure twice, because the checkpoint store may hang. The first pass skips that store, and estimates the lag
		// from the last known checkpoint. The second loads the current checkpoint, and gives the exact lag.
		_ = timing.WhileOpen(ctx, v.cfg.Client, func(ctx context.Context) error {
			_ = v.publish(ctx, limit, &now, func(context.Context) (*progress.Model, error) { return nil, errNotLoaded })
			v.refreshNow(ctx, v.longTimeout(), &now)
			return nil
		})
	}()
	<-waiting.Done()
}

// knowsOfOutage reports whether the server or the store has stopped answering. v.refreshing must be locked.
func (v *View) knowsOfOutage() bool {
	failedAt := v.head.Tracker.Problems().StoreFailedAt()
	hasFailedSinceRefresh := failedAt.After(v.refreshedAt) && time.Since(failedAt) < outageMemory
	hasJustTimedOut := v.hasTimedOut && time.Since(v.refreshedAt) < outageMemory
	return v.isReconnecting() || hasFailedSinceRefresh || hasJustTimedOut
}

func (v *View) isReconnecting() bool { return v.cfg.Client.State().Phase == eventstore.Reconnecting }

// refreshNow measures how far the read model is behind, and caches the result for Status. v.refreshing must be locked.
func (v *View) refreshNow(ctx context.Context, limit time.Duration, now *progress.Snapshot) {
	start := time.Now()
	err := v.publish(ctx, limit, now, v.loadModel)
	took := time.Since(start)
	v.hasTimedOut = err != nil && took >= refreshTimeout/2
	v.refreshedAt = time.Now()
	v.state = now.Changed
	v.freshUntil = time.Now().Add(min(max(refreshInterval, refreshPauseFactor*took), maxRefreshPause))
}

// storeShare returns the part of a time limit allowed for loading checkpoints. The rest is for reading events.
func (v *View) storeShare(limit time.Duration) time.Duration {
	if len(v.parts) == 0 {
		return limit / 2
	}
	return limit * 3 / 4
}

// longTimeout returns the time limit for measuring the listener's lag in the background or for a status report.
func (v *View) longTimeout() time.Duration {
	if len(v.parts) == 0 {
		return refreshTimeout
	}
	return partitionsTimeout
}

// publish measures how far the read model is behind, and makes the result visible to Status. It calls load to get the
// current checkpoint. If that fails, it uses the last known checkpoint, so that new events still show up as lag.
func (v *View) publish(
	ctx context.Context, limit time.Duration, now *progress.Snapshot, load func(context.Context) (*progress.Model, error),
) error {
	start := time.Now()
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

	v.head.Tracker.RecordMeasurement(now, v.summarize(&m, start, err))
	return cmp.Or(loadErr, err)
}

func (v *View) summarize(m *measurement, start time.Time, err error) *progress.Measurement {
	if err != nil {
		return &progress.Measurement{Model: m.model, Oldest: start, Failed: true}
	}

	first := ordering.Later(m.model.At.Checkpoint, m.end)
	oldest := start
	if m.next != nil {
		oldest = v.finder.storedAt(m.next)
	}
	if m.next != nil && !m.isUnderived {
		first = eventinfo.CheckpointAt(m.next)
	}
	return &progress.Measurement{Model: m.model, End: m.end, First: first, Oldest: oldest, IsEmpty: m.next == nil}
}
