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

// Each instance announces itself in a membership record in the store. If every instance kept polling all the records,
// the load would be quadratic. So only the first instance, called the observer, polls them all, and it writes their
// checksum into its own record. The other instances poll only the observer's record. They reload all records if the
// checksum does not match their cached copies, or if the observer's heartbeat stops.

// observer returns the index of the first live instance that publishes a checksum of all membership records, which
// spares us polling each one. Only instances with a lower index than ours qualify. It returns -1 if there is none.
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

// isConfirmed reports whether our cached view of the partitions and the instances seems current. Instead of rereading
// all records, it compares our checksum of them with the observer's. It returns false if there is no live observer.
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
