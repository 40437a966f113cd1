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

// If every instance read all membership records in every rebalancing step, the load on the store would grow with the
// square of the number of instances. So only the first instance, the observer, always reads them all. It stores a
// checksum of what it has read in its own record. Another instance reads all records only if its own checksum differs,
// or if the observer's record has stopped changing.

// observer returns the index of the instance that reads all membership records on our behalf, or -1 if we must do that
// ourselves. The job goes to the first live instance that publishes a checksum of the records, in its View field. Only
// instances ahead of ours in the list qualify.
func (m *membership) observer() int {
	return slices.IndexFunc(m.all[:m.index], func(other seenMember) bool { return other.ID != "" && other.View != "" })
}

// view returns a checksum of the partition layout and the membership records. An instance bases its decisions only on
// these, so instances compare checksums to learn whether they have the same information.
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

// isConfirmed reports whether our cached partition layout and membership records still seem current, at the cost of
// one read. One instance reads all of that data and publishes a checksum, which we compare with our own. The result is
// false if that instance's record has expired, or if we are that instance.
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
