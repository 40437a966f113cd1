package chaos_test

import (
	"maps"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/base/testhook"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// Clients of each node preference append and subscribe. Each append succeeds within a minute, and all subscribers get its
// event as soon. No event is lost, stored twice or stored in another cluster.
func TestAClusterOnABadNetwork(t *testing.T) {
	situations := map[string]func(*networkRun){
		"follower cut off":                   cutOff(cluster.Follower),
		"follower cut off, old leader kept":  keepingOldLeader(cutOff(cluster.Follower)),
		"replica cut off":                    cutOff(cluster.ReadOnlyReplica),
		"leader cut off":                     cutOff(cluster.Leader),
		"two nodes cut off, old leader kept": keepingOldLeader(cutOffWithReplica),
		"cut off, slow lookups and dials":    keepingOldLeader(slowDiscovery),
		"slow link":                          slowLink,
		"address reused":                     reusedAddress,
		"addresses reused in an outage":      reusedInOutage,
		"address of the old leader reused":   keepingOldLeader(reusedLeaderAddress),
	}
	for name, situation := range maps.Clone(situations) {
		if strings.Contains(name, "cut off") {
			situations[name+", restricted user"] = asRestrictedUser(situation)
		}
	}
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 2)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			for name, situation := range situations {
				t.Run(name, func(t *testing.T) { overBothProtocols(t, seed, situation) })
			}
			if t.Failed() {
				t.Log("Repeat this run:", repeat(t, seed))
			}
		})
	}
}

func keepingOldLeader(situation func(*networkRun)) func(*networkRun) {
	return func(r *networkRun) {
		testhook.KeepOldLeader(r.nodes.Cluster)
		situation(r)
	}
}

// asRestrictedUser lets the clients read only their stream, so the server denies their leader check.
func asRestrictedUser(situation func(*networkRun)) func(*networkRun) {
	return func(r *networkRun) {
		ctx, c := r.t.Context(), r.nodes.Client(r.t)
		users, err := admin.New(r.nodes.URL(), eventstore.WithDialer(r.nodes.Dial))
		require.NoError(r.t, err)
		require.NoError(r.t, users.CreateUser(ctx, admin.NewUser{Login: "billing", FullName: "Billing", Password: "secret"}))
		onlyAdmins := &eventstore.ACL{Read: []string{eventstore.RoleAdmins}}
		require.NoError(r.t, c.SetSystemSettings(ctx, eventstore.SystemSettings{UserStreams: onlyAdmins}))
		_, err = c.SetMetadata(ctx, stream, eventstore.Any, eventstore.StreamMetadata{ACL: &eventstore.ACL{Read: []string{"billing"}}})
		require.NoError(r.t, err)
		require.NoError(r.t, c.Close())
		time.Sleep(time.Second) // until all nodes have that
		r.options = append(r.options, eventstore.WithCredentials("billing", "secret"))
		situation(r)
	}
}

// cutOff separates a node from its peers for good. Clients still reach it.
func cutOff(role cluster.Preference) func(*networkRun) {
	return func(r *networkRun) {
		node := r.connectAll(role)
		r.workDuring(func() {
			r.nodes.Partition(node)
			time.Sleep(10 * time.Second)
		})
	}
}

// cutOffWithReplica separates the leader or a follower together with the replica, so each still sees a live peer.
func cutOffWithReplica(r *networkRun) {
	node := r.connectAll(preferences[r.random.IntN(2)])
	r.workDuring(func() {
		r.nodes.Partition(node, r.replica)
		time.Sleep(10 * time.Second)
	})
}

// slowDiscovery makes each lookup and dial take 1.1 to 5 seconds. Clients must connect, stay, and leave a node that is cut off.
func slowDiscovery(r *networkRun) {
	r.link.lookupTime = 1100*time.Millisecond + upTo(r.random, 3900*time.Millisecond)
	r.link.dialTime = 1100*time.Millisecond + upTo(r.random, 3900*time.Millisecond)
	r.t.Logf("a lookup takes %v, and a dial %v", r.link.lookupTime, r.link.dialTime)
	r.limit = 2 * time.Minute // a change of the node takes several of each
	node := r.connectAll(preferences[r.random.IntN(3)])
	r.workDuring(func() {
		r.requireNoReconnect(r.subscribers)
		r.nodes.Partition(node)
	})
}

// slowLink delivers an event that takes longer to arrive than the server waits for the reply to a heartbeat.
func slowLink(r *networkRun) {
	r.link.bytesPerSecond = 40_000 + r.random.IntN(40_000)
	r.link.distance.RoundTrip = upTo(r.random, 300*time.Millisecond)
	r.options = append(r.options, eventstore.WithTimeout(time.Minute))
	r.connectAll(cluster.Follower)
	r.workDuring(func() {
		nearby := &networkClient{Client: r.nodes.Client(r.t)}
		r.writers = append(r.writers, nearby)
		r.appendNext(r.t.Context(), nearby, make([]byte, r.link.bytesPerSecond*(8+r.random.IntN(8))))
	})
	r.requireNoReconnect(r.subscribers)
}

// reusedAddress gives the address of a node to another cluster. Then the clients must reconnect, the second time without DNS.
func reusedAddress(r *networkRun) {
	node := r.connectAll(preferences[r.random.IntN(3)])
	r.workDuring(func() {
		r.passAddresses(node)
		r.link.cut()
		time.Sleep(5*time.Second + upTo(r.random, 20*time.Second))
		r.link.isDNSDown.Store(true)
		r.link.cut()
	})
}

// reusedInOutage gives the addresses of two nodes to another cluster, while the clients cannot learn that these have ended.
func reusedInOutage(r *networkRun) {
	node := r.connectAll(preferences[r.random.IntN(2)])
	r.workDuring(func() {
		r.link.isDown.Store(true)
		r.link.cut()
		r.passAddresses(node, r.replica)
		r.link.isDown.Store(false)
	})
}

// reusedLeaderAddress lets a follower that is cut off redirect an append to an address that now belongs to another cluster.
func reusedLeaderAddress(r *networkRun) {
	node := r.connectAll(cluster.Follower)
	redirected := r.writers[1] // prefers a follower, and must not append before the fault
	r.writers[1] = r.connect(cluster.Follower)
	r.workDuring(func() {
		r.nodes.Partition(node)
		r.passAddresses(r.nodes.Leader())
		time.AfterFunc(5*time.Second, r.nodes.Heal)
		r.writers = append(r.writers, redirected)
		r.appendNext(r.t.Context(), redirected, nil, eventstore.RequireLeader(true))
	})
}

func TestNoClientOfAHealthyClusterChangesItsNode(t *testing.T) {
	overBothProtocols(t, 1, func(r *networkRun) {
		var clients []*networkClient
		for _, p := range preferences {
			clients = append(clients, r.connect(p))
		}
		idle := time.Hour
		if overgrpc.Embedded() { // an hour takes three seconds
			idle = testenv.ByLane(5*time.Minute, time.Hour)
		}
		time.Sleep(idle)
		r.requireNoReconnect(clients)
	})
}

// Only with the switch does a follower that is cut off still redirect to its old leader. It rejoins its cluster either way.
func TestTheSwitchKeepsTheOldLeader(t *testing.T) {
	overBothProtocols(t, 1, func(r *networkRun) {
		isRedirected := func() bool {
			follower := r.nodes.Followers()[0]
			c := r.nodes.ClientOf(r.t, follower, eventstore.WithMaxAttempts(3))
			r.nodes.Partition(follower)
			time.Sleep(30 * time.Second)
			_, err := c.AppendOne(r.t.Context(), stream, eventstore.Any, eventstore.EventData{Type: "t"})
			r.nodes.Heal()
			r.nodes.Ready()
			return err == nil
		}
		require.False(r.t, isRedirected())
		testhook.KeepOldLeader(r.nodes.Cluster)
		require.True(r.t, isRedirected())
	})
}
