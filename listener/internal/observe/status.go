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
	// refreshTimeout limits how long Status spends on a refresh, which reads the listener's progress from the store and
	// the server. Without partitions, it also limits a refresh in the background or for a report.
	refreshTimeout = time.Second
	// partitionsTimeout limits reading a partitioned listener's progress, in the background or for a report. It must
	// suffice to load how the listener is partitioned, and then each partition's checkpoint. After a timeout we report
	// the last known position again, so a listener that is advancing would look stalled.
	partitionsTimeout = 8 * time.Second

	// Status caches the result of a refresh for refreshPauseFactor times the duration of that refresh, but for at least
	// refreshInterval and at most maxRefreshPause. A change of the listener's state invalidates the cached result.
	refreshInterval    = time.Second
	refreshPauseFactor = 5
	maxRefreshPause    = 5 * time.Second

	// outageWait is how long Status waits for the listener's progress to be reread while the store or the server seems
	// to be down. It is short so that Status does not block, but a fast read that succeeds can still finish in time.
	outageWait = time.Millisecond
	// outageMemory is how long after a failure Status still assumes an outage. It is longer than the usual interval at
	// which a monitor calls Status, so that the monitor's next call does not block on the same outage again.
	outageMemory = 5 * time.Minute
)

var (
	errReconnecting = errors.New("the client is reconnecting")
	errNotLoaded    = errors.New("the store was not asked")
)

// Status implements Listener.Status.
//
// A health page calls it for one listener after the other, and is needed most during an outage. So it does not wait for
// a refresh that would probably time out. That runs in the background, and the next call gets its result.
//
//nolint:contextcheck,nolintlint // it has a time limit instead of a context; contextcheck reads this line itself
func (v *View) Status() progress.Status {
	return v.activity(context.Background(), refreshTimeout, v.knowsOfOutage).Status
}

// Activity returns the status and the other facts that a report needs. It waits for a refresh even during an outage.
func (v *View) Activity(ctx context.Context) progress.Activity {
	return v.activity(ctx, v.longTimeout(), func() bool { return false })
}

// activity returns the current activity of the listener. Unless all runners are subscribed in this process, it first
// refreshes the read model's progress from the store and the server.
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

// refresh reads how far the read model is behind, and stores the result in the tracker. It does nothing if the listener
// is subscribed, another refresh is running, or the last result is still fresh. If mustNotWait returns true, the
// refresh runs in the background, and the call waits for at most outageWait.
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

	// Status may return before the goroutine below has read the progress. So record the read as failed for now, which
	// keeps an old result from showing the listener as caught up. The goroutine then records the real result.
	v.head.Tracker.RecordMeasurement(&now, &progress.Measurement{Oldest: time.Now(), Failed: true})

	waiting, cancel := context.WithTimeout(ctx, outageWait)
	go func() {
		defer cancel()
		defer v.refreshing.Unlock()

		// The checkpoint store may be down while the event store server still works. So first compute the lag from the
		// last known checkpoint, which needs only the server. Then try again with the stored checkpoint.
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

// refreshNow reads how far the read model is behind, and stores the result in the tracker. It also records whether the
// read timed out, and how long to cache the result. v.refreshing must be locked.
func (v *View) refreshNow(ctx context.Context, limit time.Duration, now *progress.Snapshot) {
	start := time.Now()
	err := v.publish(ctx, limit, now, v.loadModel)
	took := time.Since(start)

	v.hasTimedOut = err != nil && took >= refreshTimeout/2
	v.refreshedAt = time.Now()
	v.state = now.Changed
	v.freshUntil = time.Now().Add(min(max(refreshInterval, refreshPauseFactor*took), maxRefreshPause))
}

// storeShare returns how much of the time of a refresh the store may use. The rest is left for the server.
func (v *View) storeShare(limit time.Duration) time.Duration {
	if len(v.parts) == 0 {
		return limit / 2
	}
	return limit * 3 / 4
}

// longTimeout returns the time limit for reading the listener's progress when no call of Status is blocked by it. That
// applies to a read in the background, and to one for the monitoring reports of Config.Report.
func (v *View) longTimeout() time.Duration {
	if len(v.parts) == 0 {
		return refreshTimeout
	}
	return partitionsTimeout
}

// publish finds out how far the read model is behind, and stores the result in the tracker. If the callback load fails,
// it uses the last known state of the read model, so that Status.Behind still grows with new events.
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

// summarize converts a measurement, or the error of a failed one, to the figures that the tracker stores.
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
