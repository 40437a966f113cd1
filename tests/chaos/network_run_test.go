package chaos_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

var preferences = []cluster.Preference{cluster.Leader, cluster.Follower, cluster.ReadOnlyReplica, cluster.Random}

// networkRun is a cluster of three nodes and a read-only replica, with clients that find it through DNS.
type networkRun struct {
	t       *testing.T
	random  *rand.Rand
	dialect server.Dialect
	network *memnet.Network
	nodes   *eventstoretest.ClusterServer
	replica int
	other   *eventstoretest.ClusterServer // has taken over addresses; may be nil
	link    clientLink
	target  string
	options []eventstore.Option
	appends atomic.Int64
	limit   time.Duration // for Connect, for an append, and from the start of an append until the delivery of its event

	// A refused append can move a client to another node, so the clients that subscribe do nothing else.
	writers, subscribers []*networkClient
}

// networkClient is a client with the events that it has appended or received. The type of an event is its label.
type networkClient struct {
	*eventstore.Client
	preference cluster.Preference
	labels     []string
}

// overBothProtocols runs a test in virtual time, over TCP and gRPC, each with and without TLS. The dialects roll back
// no confirmed event. Clients accept any certificate, as if another cluster had the same authority.
func overBothProtocols(t *testing.T, seed uint64, test func(r *networkRun)) {
	t.Helper()
	const tcp, grpc = "discover://admin:changeit@db.example", "kurrentdb+discover://admin:changeit@db.example"
	const secure = "?tls=true&tlsInsecureSkipVerify=true"
	for _, protocol := range []struct {
		name, target, grpc string
		dialects           [2]string
		hasTLS             bool
	}{
		{"TCP", tcp, "", [2]string{"21.10", "23.10"}, false},
		{"gRPC", grpc + "?tls=false", "26.1", [2]string{"23.10", "26.1"}, false},
		{"TCP,TLS", tcp + secure, "", [2]string{"21.10", "23.10"}, true},
		{"gRPC,TLS", grpc + secure, "26.1", [2]string{"23.10", "26.1"}, true},
	} {
		t.Run(protocol.name, func(t *testing.T) {
			t.Setenv(string(testenv.GRPC), protocol.grpc)
			dialect, err := server.ParseDialect(protocol.dialects[seed%2])
			require.NoError(t, err)
			dialect.TLS = protocol.hasTLS
			synctest.Test(t, func(t *testing.T) {
				r := &networkRun{t: t, random: rand.New(rand.NewPCG(seed, 3)), dialect: dialect, target: protocol.target, limit: time.Minute}
				r.start()
				test(r)
			})
		})
	}
}

func (r *networkRun) start() {
	r.t.Cleanup(func() { time.Sleep(time.Second) }) // a throttledConn may still sleep
	r.network = memnet.New()
	r.link.distance.Inner = r.network
	r.nodes = eventstoretest.Cluster(r.t, 3, eventstoretest.OnNetwork(r.network), eventstoretest.WithServer(server.Config{Dialect: r.dialect}))
	var err error
	r.replica, err = r.nodes.AddReadOnlyReplica()
	require.NoError(r.t, err)
	r.nodes.Ready()
	for id := range r.nodes.Nodes() {
		r.link.records.Store(r.httpAddr(id), nil)
	}
}

func (r *networkRun) httpAddr(id int) string { return withoutScheme(r.nodes.HTTPURL(id)) }

func withoutScheme(url string) string {
	_, addr, _ := strings.Cut(url, "://")
	return addr
}

// connect returns a client with the default backoff, unlike those of eventstoretest, so that times are as for users.
func (r *networkRun) connect(p cluster.Preference) *networkClient {
	ctx, cancel := context.WithTimeout(r.t.Context(), r.limit)
	defer cancel()
	opts := append([]eventstore.Option{
		eventstore.WithPreference(p), eventstore.WithDialer(r.link.dial), eventstore.WithLookup(r.link.lookUpHost, r.link.lookUpSRV),
	}, r.options...)
	c, err := eventstore.Connect(ctx, r.target, opts...)
	require.NoError(r.t, err)
	r.t.Cleanup(func() { require.NoError(r.t, c.Close()) })
	return &networkClient{Client: c, preference: p}
}

// connectAll connects a writer and a subscriber for each preference, and returns a node with the role. All clients whose
// preference allows it are on that node.
func (r *networkRun) connectAll(role cluster.Preference) (node int) {
	switch role {
	case cluster.Leader:
		node = r.nodes.Leader()
	case cluster.ReadOnlyReplica:
		node = r.replica
	default:
		node = r.nodes.Followers()[r.random.IntN(2)]
	}
	r.t.Logf("node %d has the role %v", node, role)
	connect := func(p cluster.Preference) *networkClient {
		isAllowed := p == role || p == cluster.Random
		for attempt := 0; ; attempt++ {
			require.Less(r.t, attempt, 200, "the preference %v never leads to node %d", p, node)
			c := r.connect(p)
			if !isAllowed || isConnectedTo(r.t, r.nodes, c.Client, node) {
				return c
			}
			require.NoError(r.t, c.Close())
		}
	}
	for _, p := range preferences {
		r.writers = append(r.writers, connect(p))
		r.subscribers = append(r.subscribers, connect(p))
	}
	return node
}

// passAddresses ends nodes and removes them from DNS. Another cluster then starts, whose first nodes get their addresses.
// Its leader is on the first of them, and has a later epoch than ours.
func (r *networkRun) passAddresses(ids ...int) {
	network := reusingNetwork{r.network, map[string]string{}}
	for i, id := range ids {
		r.nodes.Kill(id)
		r.link.records.Delete(r.httpAddr(id))
		network.instead[fmt.Sprintf("127.0.0.1:11%d0", i)] = withoutScheme(r.nodes.Cluster.NodeURL(id))
		network.instead[fmt.Sprintf("127.0.0.1:21%d0", i)] = r.httpAddr(id)
	}
	// Until our nodes notice the loss, their own gossip recommends these addresses, and clients trust it.
	time.Sleep(time.Second)
	cfg := server.Config{Dialect: r.dialect, TCP: "127.0.0.1:1100", HTTP: "127.0.0.1:2100"}
	r.other = eventstoretest.Cluster(r.t, 3, eventstoretest.OnNetwork(network), eventstoretest.WithServer(cfg))
	require.Equal(r.t, r.nodes.Cluster.NodeURL(ids[0]), r.other.Cluster.NodeURL(0))
	require.Equal(r.t, r.nodes.HTTPURL(ids[0]), r.other.HTTPURL(0))
	for _, id := range []int{1, 0, 1, 0} {
		r.other.Elect(id)
	}
}

// workDuring lets the clients append and subscribe while faults runs, and then checks the result. Each writer appends once
// more after faults has returned. Faults that are still in force then must not keep any event from any subscriber.
func (r *networkRun) workDuring(faults func()) {
	var writers, subscribers sync.WaitGroup
	defer subscribers.Wait()
	defer writers.Wait()
	ctx, cancel := context.WithCancel(r.t.Context())
	defer cancel()
	for _, c := range r.subscribers {
		subscribers.Go(func() { r.receive(ctx, c) })
	}
	writing, stopWriting := context.WithCancel(ctx)
	defer stopWriting()
	for _, c := range r.writers {
		interval := 2*time.Second + upTo(r.random, 6*time.Second)
		writers.Go(func() {
			for isLast := false; !isLast; {
				time.Sleep(interval)
				isLast = writing.Err() != nil
				r.appendNext(ctx, c, nil)
			}
		})
	}
	time.Sleep(time.Second + upTo(r.random, 20*time.Second))
	faults()
	stopWriting()
	writers.Wait()

	direct := r.nodes.ClientOf(r.t, r.nodes.Leader())
	_, err := direct.AppendOne(ctx, stream, eventstore.Any, eventstore.EventData{Type: endOfRun})
	require.NoError(r.t, err)
	defer time.AfterFunc(r.limit, cancel).Stop()
	subscribers.Wait()
	r.checkEvents(direct)
}

// endOfRun is the type of the last event.
const endOfRun = "end"

// appendNext appends an event whose metadata is the current time.
func (r *networkRun) appendNext(ctx context.Context, c *networkClient, data []byte, opts ...eventstore.CallOption) {
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	e := eventstore.EventData{
		Type: fmt.Sprintf("%v-%d", c.preference, r.appends.Add(1)), Data: data, Metadata: time.Now().AppendFormat(nil, time.RFC3339Nano),
	}
	c.labels = append(c.labels, e.Type)
	if _, err := c.AppendOne(ctx, stream, eventstore.Any, e, opts...); err != nil {
		r.t.Errorf("append %s, at %s: %v", e.Type, c.State().Addr, err)
	}
}

// receive records the events of a subscription until the end of the run.
func (r *networkRun) receive(ctx context.Context, c *networkClient) {
	sub, err := subscription.Open(ctx, c.Client, subscription.Config{Stream: stream})
	if err != nil {
		r.t.Errorf("subscribe with the preference %v: %v", c.preference, err)
		return
	}
	defer func() { _ = sub.Close() }()
	for {
		e, err := sub.Recv(ctx)
		if err != nil {
			r.t.Errorf("the subscriber that prefers %v, at %s, got only %d events: %v", c.preference, c.State().Addr, len(c.labels), err)
			return
		}
		if e.Event.Type == endOfRun {
			return
		}
		c.labels = append(c.labels, e.Event.Type)
		appended, _ := time.Parse(time.RFC3339Nano, string(e.Event.Metadata)) // the zero time fails the check
		if delay := time.Since(appended); delay > r.limit {
			r.t.Errorf("the subscriber that prefers %v got %s after %v", c.preference, e.Event.Type, delay)
		}
	}
}

// checkEvents checks that each event is stored once, only in our cluster, and was delivered once and in order.
func (r *networkRun) checkEvents(direct *eventstore.Client) {
	if r.other != nil {
		misplaced, err := r.other.Client(r.t).StreamExists(r.t.Context(), stream)
		require.NoError(r.t, err)
		require.False(r.t, misplaced, "events are in the other cluster")
	}
	var appended, final []string
	for _, c := range r.writers {
		appended = append(appended, c.labels...)
	}
	for e, err := range direct.ReadStream(r.t.Context(), stream, eventstore.Start) {
		require.NoError(r.t, err)
		if e.Event.Type != endOfRun {
			final = append(final, e.Event.Type)
		}
	}
	require.ElementsMatch(r.t, appended, final)
	for _, c := range r.subscribers {
		require.Equal(r.t, final, c.labels, "the subscriber that prefers %v", c.preference)
	}
}

// requireNoReconnect checks that each client still has its first connection.
func (r *networkRun) requireNoReconnect(clients []*networkClient) {
	for _, c := range clients {
		require.Zero(r.t, c.Stats().Reconnects, "reconnects of the client that prefers %v", c.preference)
		require.Equal(r.t, eventstore.Connected, c.State().Phase)
	}
}
