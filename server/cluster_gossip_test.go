package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// From 20.10 on, gossip shows a dead leader as Unknown once there is a new one. The newer states are those of
// leader-killed-later in the recordings of 20.10 to 23.10. The Python client refuses a gossip with two leaders, even if one is
// dead.
func TestGossipHasOneLeaderAfterTheLeaderWasKilled(t *testing.T) {
	for name, dead := range map[string]string{"4.1": "Master", "20.10": "Unknown", "26.1": "Unknown"} {
		t.Run(name, func(t *testing.T) {
			dialect, err := ParseDialect(name)
			require.NoError(t, err)
			dialect.TLS = false
			runClusterOf(t, 3, Config{Dialect: dialect}, func(t *testing.T, c *testCluster) {
				leader, others := c.roles()
				require.NoError(t, c.Kill(leader))
				c.ready()
				time.Sleep(6 * time.Second)
				for _, id := range others {
					n, err := c.node(id)
					require.NoError(t, err)
					var states []string
					for _, m := range n.server.http.Members() {
						states = append(states, fmt.Sprint(m.State, " ", m.Alive))
					}
					require.ElementsMatch(t, []string{"Master true", "Slave true", dead + " false"}, states)
				}
			})
		})
	}
}
