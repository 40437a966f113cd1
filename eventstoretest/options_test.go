package eventstoretest

import (
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// Each node of a cluster calls the generator from its own goroutine. Only -race makes a missing lock fail reliably.
func TestIDsAreUniqueAmongConcurrentNodes(t *testing.T) {
	const perNode = 1000
	newID := newConfig([]Option{IDs(1)}).newID

	var nodes [3][]uuid.UUID
	var running sync.WaitGroup
	for i := range nodes {
		running.Go(func() {
			for range perNode {
				nodes[i] = append(nodes[i], newID())
			}
		})
	}
	running.Wait()

	seen := make(map[uuid.UUID]bool)
	for _, ids := range nodes {
		for _, id := range ids {
			seen[id] = true
		}
	}
	require.Zero(t, len(nodes)*perNode-len(seen), "duplicate IDs")
}
