package tcp

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// TestIdleSubscriptionsCostNothing checks that a write to one stream does not look at 5,000 subscriptions to others.
func TestIdleSubscriptionsCostNothing(t *testing.T) {
	c := &session{out: newOutput(core.Generation41)}
	var r registry
	for i := range 5000 {
		r.add(&subscription{session: c, stream: fmt.Sprintf("idle-%d", i%50), live: true})
	}
	require.Empty(t, r.appendAffected(nil, []string{"busy"}))
	r.committed([]string{"busy"})
	require.Zero(t, c.out.dirty.length)
	r.committed([]string{"idle-7"})
	require.Equal(t, 100, c.out.dirty.length)
}

func TestRemovingASubscriptionKeepsTheOthersInTheirOrder(t *testing.T) {
	c := &session{out: newOutput(core.Generation41)}
	var r registry
	add := func() *subscription {
		sub := &subscription{session: c, stream: "s"}
		r.add(sub)
		return sub
	}
	dropped := add()
	r.dropAll()
	r.remove(dropped)
	first, second, third := add(), add(), add()
	r.remove(dropped)
	r.remove(second)
	left := r.appendAffected(nil, []string{"s"})
	require.Len(t, left, 2)
	require.Same(t, first, left[0])
	require.Same(t, third, left[1])
	r.remove(first)
	r.remove(third)
	require.Empty(t, r.byStream)
}
