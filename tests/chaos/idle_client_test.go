package chaos_test

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/subscription"
)

// idleFailoverTime is the longest time that a client without calls needs to connect to a new leader. First it needs
// the interval and the timeout of heartbeats until it asks for the leader. Then it needs the gossip timeout and the
// longest backoff, like other clients.
const idleFailoverTime = 3500*time.Millisecond + time.Second + 7500*time.Millisecond

// isConnectedTo reports whether the client is connected to the node.
func isConnectedTo(t *testing.T, s *eventstoretest.ClusterServer, c *eventstore.Client, node int) bool {
	t.Helper()
	u, err := url.Parse(s.NodeURL(node))
	require.NoError(t, err)
	return c.State().Addr == u.Host
}

// waitForNumber receives numbers until the given one comes. Some numbers come more than once.
func waitForNumber(came <-chan int64, number int64) {
	for n := range came {
		if n == number {
			return
		}
	}
}

// The leader is cut off from the other nodes. The clients still reach it, and it keeps their connections when it
// loses the lead. Clients that only subscribe, only consume a group or do nothing must still connect to the new
// leader.
func TestClientsThatCallNothingFollowTheLead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		s := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
		writer := s.Client(t)
		write := func(n int) {
			t.Helper()
			_, err := writer.Append(ctx, "s", eventstore.ExpectedVersion(n-1), []eventstore.EventData{{Type: "t", Data: []byte(strconv.Itoa(n))}})
			require.NoError(t, err)
		}
		write(0)
		settings := persistent.DefaultSettings()
		settings.From = eventstore.Start
		require.NoError(t, persistent.Create(ctx, s.Client(t), "s", "g", settings))

		subscriber, member, idle := s.Client(t), s.Client(t), s.Client(t)
		sub, err := subscription.Open(ctx, subscriber, subscription.Config{Stream: "s"})
		require.NoError(t, err)
		group, err := persistent.Join(ctx, member, persistent.Config{Stream: "s", Group: "g"})
		require.NoError(t, err)
		defer func() { _ = group.Close() }()
		events, handled := make(chan int64, 100), make(chan int64, 100) // more room than the test needs
		go func() {
			for {
				e, err := sub.Recv(ctx)
				if err != nil {
					return
				}
				events <- e.Event.Number
			}
		}()
		go func() {
			for {
				m, err := group.Recv(ctx)
				if err != nil {
					return
				}
				_ = group.Ack(ctx, m)
				handled <- m.Event.Number
			}
		}()
		clients := []*eventstore.Client{subscriber, member, idle}
		for n := range 3 {
			require.EqualValues(t, n, <-events)
			waitForNumber(handled, int64(n))
			before := s.Leader()
			for _, c := range clients {
				require.True(t, isConnectedTo(t, s, c, before))
			}
			s.Partition(before)
			for s.Leader() == before {
				time.Sleep(10 * time.Millisecond)
			}
			// The old leader still claims to lead for some seconds.
			time.Sleep(4*time.Second + idleFailoverTime)
			for i, c := range clients {
				require.True(t, isConnectedTo(t, s, c, s.Leader()), "client %d is connected to %s instead of the leader", i, c.State().Addr)
				require.Equal(t, eventstore.Connected, c.State().Phase)
			}
			write(n + 1)
			s.Heal()
			time.Sleep(10 * time.Second)
			s.Ready()
		}
		require.EqualValues(t, 3, <-events)
		waitForNumber(handled, 3)
		require.NoError(t, sub.Close())
	})
}

// idleFailoverTimeWithFaults is idleFailoverTime with a shorter backoff, plus the time for which an old leader that
// is cut off still claims to lead.
const idleFailoverTimeWithFaults = 1500*time.Millisecond + time.Second + 500*time.Millisecond + 4*time.Second

// longestGossipPause is how much later a client with TLS may leave a node that does not name the leader.
const longestGossipPause = 4500 * time.Millisecond

// watchIdleClient starts a client that only subscribes. It records a problem whenever the client is not connected to
// a leader that has been reachable for long enough. The function that it returns stops the client.
func (h *clusterHistory) watchIdleClient(t *testing.T, s embeddedTarget) (stop func()) {
	t.Helper()
	c := s.Client(t, eventstore.WithHeartbeat(time.Second, 500*time.Millisecond),
		eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(500 * time.Millisecond) }))
	limit := idleFailoverTimeWithFaults
	if strings.HasPrefix(s.HTTPURL(0), "https:") {
		limit += longestGossipPause
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		subscribe := messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{EventStreamId: new("nobody's"), ResolveLinkTos: new(bool)})
		for ctx.Err() == nil {
			x, err := private.Session(c).Open(ctx, subscribe, transport.Window{Frames: 10, Bytes: 1000})
			for err == nil {
				_, err = x.Recv(ctx)
			}
		}
	})
	running.Go(func() {
		leader, since, counted, reported := -1, time.Now(), false, false
		for ctx.Err() == nil {
			now, ok := s.Cluster.Leader()
			if paused := int(s.paused.Load()); !ok || now == paused {
				now = -1
			}
			if now != leader {
				leader, since, counted, reported = now, time.Now(), false, false
			}
			if leader >= 0 && !reported && time.Since(since) > limit {
				h.mu.Lock()
				if !counted {
					counted = true
					h.leaderChecks++
				}
				if !isConnectedTo(t, s.ClusterServer, c, leader) {
					reported = true
					h.problems = append(h.problems, fmt.Sprintf("node %d has led for %v, but the client that only subscribes is in the state %v", leader, time.Since(since), c.State()))
				}
				h.mu.Unlock()
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
