package balancer

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/listener/internal/settings"
)

// The checksum was computed by 36aacaba, which ignores the keys "lockKey" and "lockedAt" of a record.
func TestAllReleasesComputeTheSameView(t *testing.T) {
	cfg := &settings.Settings{Acquire: func(context.Context, string, string, time.Duration) (settings.Lease, error) { panic("not called") }}
	m := &membership{cfg: cfg, all: []seenMember{
		{member: member{ID: "4f2a", TTL: 15000, Partitions: []int{2, 0}, Offers: []int{1}, Pauses: true, Handled: 7, View: "ab"}},
		{},
		{member: member{ID: "9c01", TTL: 3000, IsStarting: true, HasProblem: true, Strain: checkpoints.CutOff}},
		{member: member{ID: "77e0", TTL: 15000, Partitions: []int{3}, IsPaused: true, HasProblem: true}},
	}}
	m.all[0].LockKey = 4660
	m.all[0].LockedAt = 1799433836299

	require.Equal(t, "7d40ef3c6bc27653", m.view(checkpoints.Layout{Partitions: 4}))
}
