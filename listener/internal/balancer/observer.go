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

// If every instance kept polling all membership records, the load on the store would be quadratic in their number. So
// only the first instance, the observer, does that. It publishes a checksum of all the records in its own record. The
// other instances poll just that one, and compare the checksum with that of their cached records. They reload
// everything if the two differ, or if the observer's heartbeat stops.

// observer returns the index of the instance that polls all membership records on our behalf, or -1 if we must do that
// ourselves. We pick the first live instance with a lower index than ours that publishes a checksum in its View field.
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
		other := m.all[i].member
		if other.ID != "" {
			other.Handled = 0
			other.View = ""
			_, _ = fmt.Fprint(sum, i, other)
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:8])
}

// isConfirmed reports whether our cached partition layout and membership records still seem current. It reads only the
// observer's checksum of them, and returns false if there is no live observer.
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
