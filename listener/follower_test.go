package listener_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// withCutOffFollower has a client on the leader, and one whose follower gets no more events. That one moves to another node after
// about 25 s.
func withCutOffFollower(t *testing.T, test func(t *testing.T, onLeader, onFollower *eventstore.Client)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.Dev())
		onLeader := nodes.Client(t)
		onFollower := nodes.Client(t, eventstore.WithPreference(cluster.Follower))
		for id := range nodes.Nodes() {
			if strings.Contains(nodes.NodeURL(id), onFollower.State().Addr) {
				nodes.Partition(id)
			}
		}
		test(t, onLeader, onFollower)
	})
}

func TestAListenerOutlastsAFollowerThatLags(t *testing.T) {
	orders := eventstore.Category("order")
	for name, cfg := range map[string]listener.Config{
		"a stream":   {Stream: "order-1"},
		"$all":       {Stream: eventstore.AllStreams, Where: orders},
		"partitions": {Stream: eventstore.AllStreams, Where: orders, Partitions: 2},
	} {
		for state, before := range map[string]listener.Handler{"handled": succeed, "held": panicking} {
			t.Run(name+"/"+state, func(t *testing.T) {
				withCutOffFollower(t, func(t *testing.T, onLeader, onFollower *eventstore.Client) {
					cfg.Name = "l"
					cfg.Store = listener.MemoryStore()
					cfg.OnFailure = listener.RetryThenHold(1)
					writeTypes(t, onLeader, "order-1", "placed")
					first := newOfKind(t, "plain", onLeader, cfg, before)
					require.NoError(t, runDuring(t, first, time.Second))
					writeTypes(t, onLeader, "order-1", "paid")

					second := newOfKind(t, "plain", onFollower, cfg, succeed)
					keepRunning(t, second)
					startedAt := time.Now()
					require.NoError(t, catchUpWithin(t, second, time.Minute))
					time.Sleep(time.Minute - time.Since(startedAt))
					require.EqualValues(t, 2, first.Status().Handled+second.Status().Handled)
				})
			})
		}
	}
}

// To ask the leader would be quicker, but would move all other users of the client there.
func TestACheckpointPastTheEndLeavesTheClientOnItsNode(t *testing.T) {
	for preference, limit := range map[cluster.Preference]time.Duration{cluster.Leader: 10 * time.Second, cluster.Follower: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c := eventstoretest.Cluster(t, 3, eventstoretest.InMemory()).Client(t, eventstore.WithPreference(preference))
			node := c.State().Addr
			store := listener.MemoryStore()
			require.NoError(t, store.Save(t.Context(), "s", eventstore.After(100)))
			startedAt := time.Now()
			err := runDuring(t, newOfKind(t, "plain", c, listener.Config{Stream: "s", Store: store}, succeed), time.Hour)
			require.ErrorIs(t, err, listener.ErrBeyondEnd)
			require.WithinDuration(t, startedAt.Add(limit), time.Now(), 2*time.Second)
			require.Equal(t, node, c.State().Addr)
		})
	}
}

// A load balancer moves the connection of a running listener to a node that lacks its last event for 40 s.
func TestARunningListenerOutlastsAMoveToAFollowerThatLags(t *testing.T) {
	for _, stream := range []string{"order-1", eventstore.AllStreams} {
		for _, partitions := range []int{0, 2} {
			synctest.Test(t, func(t *testing.T) {
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.Dev())
				writer := nodes.Client(t)
				lagging := 0
				if strings.Contains(nodes.NodeURL(lagging), writer.State().Addr) {
					lagging = 1
				}
				var first net.Conn
				dial := func(ctx context.Context, network, address string) (_ net.Conn, err error) {
					if first != nil {
						return nodes.Dial(ctx, network, address)
					}
					first, err = nodes.Dial(ctx, network, writer.State().Addr)
					return first, err
				}
				reader := nodes.ClientOf(t, lagging, eventstore.WithRequireLeader(false), eventstore.WithDialer(dial))
				cfg := listener.Config{Name: "l", Stream: stream, Where: eventstore.StreamPrefix("order-"), Partitions: partitions}
				l := newOfKind(t, "plain", reader, cfg, succeed)
				keepRunning(t, l)
				nodes.Partition(lagging)
				writeTypes(t, writer, "order-1", "placed")
				require.NoError(t, catchUpWithin(t, l, time.Second))

				require.NoError(t, first.Close())
				writeTypes(t, writer, "order-1", "paid")
				time.Sleep(40 * time.Second)
				require.EqualValues(t, 1, l.Status().Handled)
				nodes.Heal()
				time.Sleep(15 * time.Second)
				require.EqualValues(t, 2, l.Status().Handled, "%s, %d partitions", stream, partitions)
			})
		}
	}
}

func TestAPatchWaitsForAFollowerThatLags(t *testing.T) {
	for _, stream := range []string{"order-1", eventstore.AllStreams} {
		withCutOffFollower(t, func(t *testing.T, onLeader, onFollower *eventstore.Client) {
			cfg := listener.Config{Name: "l", Stream: stream, Where: eventstore.StreamPrefix("order-"), Store: listener.MemoryStore()}
			writeTypes(t, onLeader, "order-1", "placed", "paid")
			require.NoError(t, runDuring(t, newOfKind(t, "plain", onLeader, cfg, succeed), time.Second))
			var patched seen
			_, err := newOfKind(t, "plain", onFollower, cfg, succeed).RunPatch(t.Context(), listener.PatchConfig{}, patched.handle)
			require.NoError(t, err)
			patched.want(t, 0, 2)
		})
	}
}
