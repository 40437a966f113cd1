package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
)

// Virtual time advances only while all goroutines wait. So if a node spins, these tests hang in a Sleep.

func TestALeaderWithoutAMajorityDoesNotSpinOnLinks(t *testing.T) {
	runClusterOf(t, 3, Config{Projections: true}, func(t *testing.T, c *testCluster) {
		for i := range 5 { // a leader that steps down early never reaches the deadline of its links
			leader := c.leader()
			l := c.to(leader)
			require.Equal(t, messages.Success, l.result(l.writes("a-b", int64(i-1), string(rune('a'+i)), true)))
			require.NoError(t, c.Partition(leader)) // before the links of the event are committed
			time.Sleep(10 * time.Second)
			c.Heal()
			time.Sleep(10 * time.Second)
			c.ready()
		}
		require.Len(t, c.to(c.leader()).localTo("$ce-a", "admin", "changeit"), 5)
	})
}

// A node ends some time before its writer does.
func TestANodeThatHasEndedDoesNotSpinOnOverdueWrites(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, c *testCluster) {
		leader := c.leader()
		n, err := c.node(leader)
		require.NoError(t, err)
		require.NoError(t, c.Partition(leader))
		c.to(leader).writes("s", -1, "a", true)
		synctest.Wait()
		c.removeNode(leader, n)
		time.Sleep(10 * time.Second)
		require.NoError(t, c.stopNode(leader, n))
	})
}
