package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/server"
)

// A follower redirects the client to a frozen leader, and is then elected and stores the write. The dial of the old
// leader completes when that wakes up, and it still says that it leads.
func TestTheClientDoesNotLeaveTheNewLeaderForAFrozenOne(t *testing.T) {
	for name, write := range map[string]func(t *testing.T, c *eventstore.Client) error{
		"append": func(t *testing.T, c *eventstore.Client) error {
			_, err := c.Append(t.Context(), "s", 0, numbered(1))
			return err
		},
		"delete": func(t *testing.T, c *eventstore.Client) error {
			_, err := c.Delete(t.Context(), "s", 0)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialect, err := server.ParseDialect("23.10")
				require.NoError(t, err)
				dialect.TLS = false
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))
				frozen := nodes.Leader()
				successor := nodes.Followers()[0]
				_, err = nodes.ClientOf(t, frozen).Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				c := nodes.ClientOf(t, successor)
				time.Sleep(time.Second) // until each node has the event

				nodes.Pause(frozen)
				elected := make(chan struct{})
				time.AfterFunc(100*time.Millisecond, func() {
					defer close(elected)
					nodes.Partition(frozen) // so that it does not learn of the election at once
					nodes.Elect(successor)
				})
				require.NoError(t, write(t, c))
				<-elected

				time.Sleep(time.Second)
				nodes.Resume(frozen)
				time.Sleep(200 * time.Millisecond)
				require.Zero(t, c.Stats().Reconnects)
			})
		})
	}
}
