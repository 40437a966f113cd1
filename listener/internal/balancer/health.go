package balancer

import (
	"log/slog"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// An instance that cannot keep up, or cannot reach the event store, hands all its partitions to the other instances.
// That removes capacity when it is needed most, so canOthersTakeOver first checks that it is likely to help.
//
// Rolling deployments need the handover. Suppose the old pods are too slow, and the new version is faster. A new pod
// is not ready until every partition has caught up. If the old pods kept their partitions, that might never happen.

type condition struct {
	isDisconnected bool      // this instance cannot reach the event store
	isOverloaded   bool      // this instance is falling behind overall, not just on one hot partition
	unhealthyAt    time.Time // is when this instance was last unhealthy, meaning disconnected or falling behind
	hasCaughtUp    bool      // all our partitions were up to date at the same time, at some point after unhealthyAt
}

// update reassesses this process's health from progress trackers. all has every tracker of the listener, and share has
// only those of the partitions assigned to this process.
func (c *condition) update(all, share []*progress.Tracker) {
	isUnhealthy := slices.ContainsFunc(all, (*progress.Tracker).IsUnhealthy)
	c.isDisconnected = slices.ContainsFunc(all, (*progress.Tracker).IsDisconnected)

	// Count the lagging partitions, to tell an overloaded machine from a single hot partition. Moving work to another
	// machine helps only in the first case.
	lagging := 0
	for _, partition := range share {
		if !partition.KeepsUp() {
			lagging++
		}
	}
	// Treat two lagging partitions as overload, or one if we have only one. Don't require all to lag, because idle
	// partitions never do. We accept that two hot partitions can cause a false alarm.
	c.isOverloaded = isUnhealthy && lagging >= min(2, len(share))

	switch {
	case isUnhealthy:
		c.unhealthyAt = time.Now()
		c.hasCaughtUp = false
	case len(share) > 0 && !slices.ContainsFunc(share, (*progress.Tracker).IsBehind):
		c.hasCaughtUp = true
	}
}

// wasUnhealthy reports whether this instance has recently fallen behind or been unable to reach the event store. An
// overloaded instance gives its partitions away and then shows no lag, so its current state would be misleading.
func (c *condition) wasUnhealthy() bool { return time.Since(c.unhealthyAt) < timing.HandoverPeriod }

// severity rates this instance's health, so that struggling instances can hand their partitions to healthier ones. An
// instance counts as healthy only once it has caught up. Otherwise one that starts during an overload would attract
// every partition, just because it has had no time to fall behind.
func (c *condition) severity() checkpoints.Severity {
	switch {
	case c.isDisconnected:
		return checkpoints.CutOff
	case c.wasUnhealthy() || !c.hasCaughtUp:
		return checkpoints.NoRelief
	}
	return 0
}

func (b *balancer) updateCondition() {
	all := []*progress.Tracker{b.tracker}
	for _, part := range b.Partitions {
		all = append(all, part.Tracker())
	}
	var share []*progress.Tracker
	for _, number := range b.share {
		share = append(share, b.Partitions[number].Tracker())
	}
	b.condition.update(all, share)
}

// shedsPartitions reports whether this instance should leave all its partitions to healthier instances for now.
func (b *balancer) shedsPartitions() bool {
	if b.members.own.IsStarting {
		return b.condition.wasUnhealthy() && b.canOthersTakeOver()
	}

	needsTakeover := b.condition.isDisconnected || b.condition.isOverloaded
	if !needsTakeover || !b.canOthersTakeOver() {
		return false
	}
	b.cfg.Logger.Info("a listener leaves its partitions to the other instances", slog.String("listener", b.cfg.Name),
		slog.String("reason", "it cannot keep up, or cannot reach the event store"))
	return true
}

// canOthersTakeOver reports whether it makes sense to give all our partitions to the other instances. It considers only
// those that can reach the event store, and returns true in two cases:
//   - One of them is healthier than this instance.
//   - One of them is idle, because there are more instances than partitions. It may well be healthier, but it cannot
//     show that until it gets some work.
func (b *balancer) canOthersTakeOver() bool {
	working, _ := b.members.active()
	others := slices.DeleteFunc(working, func(other member) bool {
		return other.ID == b.members.own.ID || other.Strain == checkpoints.CutOff
	})
	doesBetter := func(other member) bool { return other.Strain < b.condition.severity() }
	return slices.ContainsFunc(others, doesBetter) || len(others) >= b.cfg.Partitions
}
