package health

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
)

// This file finds the builds of a model, and is the only place that decides which of them are old.

// build returns what the record says about the listener's build, or nil if the listener does not belong to a model.
func (l *storedListener) build() *checkpoints.Build {
	if l.Listener == nil {
		return nil
	}
	return l.Listener.Build
}

// isSiblingOf reports whether two listeners are different builds of one model of one tenant.
func (l *storedListener) isSiblingOf(other *storedListener) bool {
	a, b := l.build(), other.build()
	return a != nil && b != nil && a.Model == b.Model && a.Lineage == b.Lineage && l.stream != other.stream
}

// mayNameModel reports whether the name that the user gave for this listener is not that of a stream with a record.
func (l *storedListener) mayNameModel() bool { return l.readErr == nil && l.written.IsZero() }

// needsBuilds reports whether addBuilds can add anything to the listeners that the user has named.
func needsBuilds(named []storedListener) bool {
	return slices.ContainsFunc(named, func(l storedListener) bool { return l.mayNameModel() || l.build() != nil })
}

// addBuilds searches the log to complete the listeners that the user has named. It replaces the name of a model with
// its builds. It also adds the siblings of each build that was named, because only they can show that the build is old.
func (k *check) addBuilds(ctx context.Context, named []storedListener, projections []admin.Projection) []storedListener {
	streams, _ := k.findListeners(ctx, projections)
	streams = slices.DeleteFunc(streams, func(stream string) bool {
		return !strings.HasPrefix(stream, checkpoints.ReportPrefix) || slices.Contains(k.requested, stream)
	})
	others := k.readEach(ctx, streams)

	found := slices.Clone(named)
	for i := range others {
		other := &others[i]
		if other.readErr != nil {
			k.addUnknown("The model", &Item{Kind: Listener, Name: other.stream}, other.readErr)
		}
		if other.build() == nil {
			continue
		}

		other.isUnrequested = !slices.ContainsFunc(named, func(l storedListener) bool {
			return l.mayNameModel() && l.stream == other.build().Model
		})
		isSibling := slices.ContainsFunc(named, func(l storedListener) bool { return l.isSiblingOf(other) })
		if isSibling || !other.isUnrequested {
			found = append(found, *other)
		}
	}

	models := map[string]bool{}
	for i := range found {
		if b := found[i].build(); b != nil {
			models[b.Model] = true
		}
	}
	return slices.DeleteFunc(found, func(l storedListener) bool { return l.mayNameModel() && models[l.stream] })
}

// markOldBuilds gives the verdict Old to each build that another has replaced. Of the builds of one model, at least one
// keeps its verdict, so a model of which no build runs is a problem like any other listener.
func markOldBuilds(reports []*ListenerReport) {
	// Decide for all builds first, because isReplacedBy depends on the verdicts that markOld changes.
	var old []*ListenerReport
	for _, r := range reports {
		if r.stored.build() != nil && slices.ContainsFunc(reports, r.isReplacedBy) {
			old = append(old, r)
		}
	}
	for _, r := range old {
		r.markOld()
	}
}

// isReplacedBy reports whether other is a build that has taken the place of the build r. The version and the age of a
// build do not tell, because a rollback runs an earlier build again. So it compares when each was started.
func (r *ListenerReport) isReplacedBy(other *ListenerReport) bool {
	if !r.stored.isSiblingOf(&other.stored) {
		return false
	}
	own, its := r.stored.build(), other.stored.build()
	// This is false if r is a new build that has failed while other was serving.
	hasCaughtUpSince := its.CaughtUp.After(own.Started)
	isLaterRelease := hasCaughtUpSince && its.Started.After(own.Started)

	if !r.isGone() {
		// A build that was killed looks idle until an event waits for it, and keeps its held or skipped events.
		needsAttention := r.Problem || r.IsWarning()
		return needsAttention && r.isSilent() && isLaterRelease && !other.isGone()
	}
	if isLaterRelease {
		return true
	}

	// The build that was started last can be the old one too, if its rollout was canceled, or if it belongs to the old
	// release and was restarted during a rollout. Then other must have shown since that it is alive.
	isOutlived := !other.isGone() && other.Written.After(r.Written)
	if isOutlived && r.stored.Listener.State == checkpoints.Exited {
		return true
	}
	return isOutlived && hasCaughtUpSince
}

// isGone reports whether the listener has said that it has stopped, or has fallen silent while events wait for it.
func (r *ListenerReport) isGone() bool {
	isKilled := r.Verdict == Stalled && r.isSilent()
	return isKilled || r.stored.isStopped()
}

// isSilent reports whether the last report is older than that of a listener which is working or stuck can be.
func (r *ListenerReport) isSilent() bool { return time.Since(r.Written) >= maxReportDelay }

// markOld sets the verdict Old. It removes the lag and the failures, so that no monitor raises an alert for them.
func (r *ListenerReport) markOld() {
	r.Item = Item{Kind: r.Kind, Name: r.Name, Model: r.Model, Stream: r.Stream, CheckpointStream: r.CheckpointStream}
	r.set(Old, false, "Another build has replaced it. It was last seen %s ago.", Age(time.Since(r.Written)))
	r.AllCauses = nil
	r.FailureStream = ""
	r.FailuresErr = nil
	if !r.stored.Listener.IsInactive() {
		r.State = ""
	}
}
