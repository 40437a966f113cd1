package balancer

import (
	"log/slog"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener/internal/progress"
	"github.com/goeventstore/eventstore/listener/internal/timing"
)

// An instance that cannot keep up, or cannot reach the event store, leaves all its partitions to the other instances.
// This matters in a rolling deployment that replaces a slow version of the program with a faster one. The first new pod
// becomes ready only when all partitions have caught up. If the old pods kept theirs, that might never happen.
//
// But leaving removes capacity when it is needed most. So an instance leaves only if canOthersTakeOver agrees,
// typically because another instance has shown that it is healthier.

// condition is how well this instance is doing.
type condition struct {
	isDisconnected bool      // this instance cannot reach the event store
	isOverloaded   bool      // this instance is falling behind, and not just because of one busy key
	unhealthyAt    time.Time // when the event store was last unreachable, or the lag of a partition last grew
	hasCaughtUp    bool      // all our partitions were caught up at some point after startup and after unhealthyAt
}

// update recomputes whether this instance is disconnected, overloaded or healthy. The first list has the progress
// trackers of all runners, the second only those of the partitions assigned to this instance.
func (c *condition) update(all, share []*progress.Tracker) {
	isUnhealthy := slices.ContainsFunc(all, (*progress.Tracker).IsUnhealthy)
	c.isDisconnected = slices.ContainsFunc(all, (*progress.Tracker).IsDisconnected)

	// We count as overloaded only if at least two partitions lag, or our only one does. If just one of several lags,
	// the cause is a busy key and not the machine. That key would be as slow elsewhere, and the other keys would lose a
	// machine. We do not require all partitions to lag, because even a slow instance keeps up with a quiet one. The
	// drawback is that two busy keys on one instance look like an overload.
	lagging := 0
	for _, partition := range share {
		if !partition.KeepsUp() {
			lagging++
		}
	}
	c.isOverloaded = isUnhealthy && lagging >= min(2, len(share))

	switch {
	case isUnhealthy:
		c.unhealthyAt = time.Now()
		c.hasCaughtUp = false
	case len(share) > 0 && !slices.ContainsFunc(share, (*progress.Tracker).IsBehind):
		c.hasCaughtUp = true
	}
}

// wasUnhealthy reports whether this instance was falling behind, or could not reach the event store, within the last
// timing.HandoverPeriod. We look at the past because an instance shows no lag once it has handed over its partitions.
func (c *condition) wasUnhealthy() bool { return time.Since(c.unhealthyAt) < timing.HandoverPeriod }

// severity returns how badly this instance is doing, for its membership record. An instance counts as healthy only once
// it has caught up. Otherwise a replica that is added during an overload would look healthy just because it has had no
// time to fall behind, and all other instances would leave their partitions to it.
func (c *condition) severity() checkpoints.Strain {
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

// canOthersTakeOver reports whether other instances can take over this instance's partitions. It ignores disconnected
// instances, and returns true in two cases:
//   - Another instance is healthier than this one.
//   - There are at least as many other instances as partitions. If we kept a partition, one of them would stay idle.
//     An idle instance cannot show that it is healthier until it gets a partition, so we let it try.
func (b *balancer) canOthersTakeOver() bool {
	working, _ := b.members.active()
	others := slices.DeleteFunc(working, func(other member) bool {
		return other.ID == b.members.own.ID || other.Strain == checkpoints.CutOff
	})
	doesBetter := func(other member) bool { return other.Strain < b.condition.severity() }
	return slices.ContainsFunc(others, doesBetter) || len(others) >= b.cfg.Partitions
}
