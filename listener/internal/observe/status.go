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
	// refreshTimeout limits how long we spend measuring how far the listener is behind. A listener with partitions uses
	// partitionsTimeout instead, unless a caller of Status is waiting.
	refreshTimeout = time.Second
	// partitionsTimeout limits how long we spend measuring a partitioned listener's lag in the background or for a
	// status report. It is generous because we must load every partition's checkpoint. After a timeout we go on showing
	// the old checkpoint, so too short a limit would make a healthy listener look stalled.
	partitionsTimeout = 8 * time.Second

	// Measuring the listener's lag is costly, so we cache the result for refreshPauseFactor times as long as measuring
	// took, within the minimum and maximum below. We measure again sooner if the listener starts, pauses and so on.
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

// activity returns what the listener is doing and how far it has come. That takes no request if this process is running
// the whole listener. Otherwise we compare the listener's saved checkpoint with the server's events.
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

// refresh measures how far the read model is behind, in the background if mustNotWait returns true. It does nothing if
// a measurement is recent or under way. Nor does it measure a subscribed listener, which tracks its own lag.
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

	// We measure in the background, so our caller may still see the previous result, which could wrongly say "caught
	// up". Record a failed measurement now, which makes the listener count as behind until the new result arrives.
	v.head.Tracker.RecordMeasurement(&now, &progress.Measurement{Oldest: time.Now(), Failed: true})

	waiting, cancel := context.WithTimeout(ctx, outageWait)
	go func() {
		defer cancel()
		defer v.refreshing.Unlock()
		// First estimate the lag from the checkpoint in memory. That needs only the event server, so it gives a result
		// even if the checkpoint store hangs. Then measure again with the checkpoint from the store, which is exact.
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

// longTimeout returns the time limit for a lag measurement for which no caller of Status is waiting.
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
