package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
)

// Only a client whose check is denied reads gossip, and gossip that does not list its node is that of another cluster.
func TestAHealthyLeaderIsKeptWhateverAnotherClusterSays(t *testing.T) {
	for _, isDenied := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			p := playNodes(t, "n1", "n2")
			p.elect("n1")
			c, err := eventstore.Connect(t.Context(), p.target(), eventstore.WithDialer(p.Dial))
			require.NoError(t, err)
			defer func() { require.NoError(t, c.Close()) }()
			p.set(func(n map[string]*playedNode) {
				n["n1"].gossip, n["n2"].gossip = "Master n2", "Master n2"
				n["n2"].state = "Leader"
				if isDenied {
					n["n1"].says = func() messages.Request { return messages.Raw(messages.NotAuthenticated, nil) }
				}
			})
			before := p.dials()
			time.Sleep(5 * time.Minute)
			require.Equal(t, "n1:1113", c.State().Addr)
			require.Equal(t, isDenied, p.dials() > before)
		})
	}
}
