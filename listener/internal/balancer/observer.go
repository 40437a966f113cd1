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

// If each instance read all membership records in each step, the load on the store would grow with the square of their
// number. So only the first instance, the observer, does, and puts a checksum of what it has read into its own record.
// The others read everything only when that differs from their own checksum, or when the observer's record has stopped
// changing.

// observer returns the index of the instance that reads all membership records for the others. That is the first record
// with a checksum before this instance's record. If there is none, it returns -1, and this instance has the job.
func (m *membership) observer() int {
	return slices.IndexFunc(m.all[:m.index], func(other seenMember) bool { return other.ID != "" && other.View != "" })
}

// view returns a checksum of the layout and the membership records, which are all that an instance's decisions depend
// on. Instances compare checksums to learn whether they have seen the same.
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

// isConfirmed reports whether the observer, the instance that reads all membership records, has seen the same layout
// and records as this instance. It reads only the observer's record, and compares checksums. It returns false if that
// record has expired, or if this instance is the observer.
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
