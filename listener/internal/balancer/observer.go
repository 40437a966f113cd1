package balancer

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener/internal/errkind"
)

// Instances find each other through one heartbeat record each in the store. Having all of them poll all records would
// cause quadratic load. So only the first instance, the observer, does that, and it publishes a checksum of what it
// saw. The others poll just that checksum. They reload all records if it differs from their own, or if the observer
// dies.

// observer returns the index of the instance that polls all heartbeat records on behalf of the others. That is the
// first live instance before ours that publishes their checksum, or -1 if there is none.
func (m *membership) observer() int {
	return slices.IndexFunc(m.all[:m.index], func(other seenMember) bool { return other.ID != "" && other.View != "" })
}

// view returns a checksum of the partition layout and the membership records. Two instances with equal checksums have
// the same information on which to base their rebalancing decisions.
func (m *membership) view(in checkpoints.Layout) string {
	if !m.cfg.HasLeases() {
		return ""
	}

	sum := sha256.New()
	_, _ = fmt.Fprint(sum, in)
	for i := range m.all {
		other := &m.all[i]
		if other.ID == "" {
			continue
		}
		// Keep this text as it is, even if the record gets more fields. If two releases computed different checksums,
		// each instance would read all records in each round of a rollout.
		_, _ = fmt.Fprintf(sum, "%d {%s %d %v %v %t %t %t %t 0 %d }", i, other.ID, other.TTL, other.Partitions, other.Offers,
			other.IsStarting, other.Pauses, other.IsPaused, other.HasProblem, other.Strain)
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:8])
}

// isConfirmed reports whether our cached list of instances and partitions seems up to date, without reloading it. It
// compares our checksum of that list with the one that another instance publishes after polling everything.
func (m *membership) isConfirmed(ctx context.Context, in checkpoints.Layout) (bool, error) {
	index := m.observer()
	if index < 0 {
		return false, nil
	}

	stored, err := m.cfg.Store.Load(ctx, m.name(index))
	if errors.Is(err, errkind.ErrNoCheckpoint) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for other instances: %w", err)
	}
	m.all[index] = m.decode(index, stored)
	seen := &m.all[index]
	return seen.View == m.view(in) && !seen.hasExpired(seen.since), nil
}
