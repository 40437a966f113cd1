package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

// target is an embedded or a real cluster for fault injection. Its nodes are numbered from 0.
type target interface {
	Nodes() int
	Leader() int // waits until the cluster has a leader
	inject(kind string, id int)
	heal() // ends all faults
	Ready()
	Client(tb testing.TB, opts ...eventstore.Option) *eventstore.Client
	// clientOfNode returns a client that stays connected to the node if RequireLeader is false.
	clientOfNode(ctx context.Context, id int) (*eventstore.Client, error)
	waitUntil(holds func(ctx context.Context) error)
}

// embeddedTarget is an embedded cluster.
type embeddedTarget struct {
	*eventstoretest.ClusterServer
	t      *testing.T
	paused *atomic.Int32 // the node that is paused, or -1
}

// waitUntil does not wait, because an embedded cluster is in its final state at once.
func (s embeddedTarget) waitUntil(holds func(ctx context.Context) error) {
	s.t.Helper()
	require.NoError(s.t, holds(s.t.Context()))
}

func (s embeddedTarget) inject(kind string, id int) {
	switch kind {
	case leaderPaused:
		s.paused.Store(int32(id))
		_ = s.Cluster.Pause(id) // fails for a node that is restarting, which needs no pause
	case leaderCutOff, followerCutOff, leaderLost:
		s.Partition(id)
	case followerElected:
		_ = s.Cluster.Elect(s.t.Context(), id) // fails if no majority is left after the last fault
	default:
		_ = s.Cluster.Kill(id)
	}
}

func (s embeddedTarget) heal() {
	s.Heal()
	for id := range s.Nodes() {
		_ = s.Cluster.Resume(id)
		s.Start(id)
	}
	s.paused.Store(-1)
}

func (s embeddedTarget) clientOfNode(ctx context.Context, id int) (*eventstore.Client, error) {
	return eventstore.Connect(ctx, s.NodeURL(id), eventstore.WithDialer(s.Dial), eventstore.WithMaxAttempts(1))
}

// injectNodeFaults carries out the faults of the plan until ctx ends, and returns their number.
func (p *clusterPlan) injectNodeFaults(ctx context.Context, h *clusterHistory, s target, b *strings.Builder) int {
	begun := time.Now()
	wait := func(d time.Duration) bool {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
			return true
		case <-ctx.Done():
			return false
		}
	}
	for n, nodeFault := range p.nodeFaults {
		if !wait(nodeFault.after) {
			return n
		}
		leader := s.Leader()
		var followers []int
		for id := range s.Nodes() {
			if id != leader {
				followers = append(followers, id)
			}
		}
		nodes := []int{leader}
		switch nodeFault.kind {
		case followerKilled, followerCutOff, followerElected:
			nodes = followers[nodeFault.other : nodeFault.other+1]
		case quorumKilled:
			nodes = followers
		case allKilled:
			nodes = append(followers, leader)
		}
		fmt.Fprintf(b, "%v: %s: %v\n", time.Since(begun), nodeFault.kind, nodes)
		from := h.tick()
		for _, id := range nodes {
			s.inject(nodeFault.kind, id)
		}
		wait(nodeFault.lasts)
		if nodeFault.kind == leaderLost {
			s.inject(leaderKilled, leader)
			wait(2 * time.Second) // the other nodes elect a leader meanwhile
		}
		s.heal()
		fmt.Fprintf(b, "%v: the fault has ended\n", time.Since(begun))
		if h.lost != nil { // a real cluster needs time until the majority is back
			s.Ready()
			fmt.Fprintf(b, "%v: the cluster is whole again\n", time.Since(begun))
			if nodeFault.kind == quorumKilled {
				h.lost.minorities = append(h.lost.minorities, [2]int64{from, h.tick()})
			}
		}
	}
	return len(p.nodeFaults)
}

// clusterClient wraps the client under test.
type clusterClient func(c *eventstore.Client, h *clusterHistory) client

func realClient(c *eventstore.Client, h *clusterHistory) client { return idRecorder{c, h} }

// run carries out the plan in virtual time.
func (p *clusterPlan) run(t *testing.T, connect clusterClient) (h *clusterHistory, trace string) {
	t.Helper()
	h = newClusterHistory()
	var faultLog strings.Builder
	synctest.Test(t, func(t *testing.T) {
		opts := []eventstoretest.Option{eventstoretest.InMemory()}
		if p.dialect != nil {
			opts = append(opts, eventstoretest.WithServer(server.Config{Dialect: *p.dialect}))
		}
		s := eventstoretest.Cluster(t, 3, opts...)
		target := embeddedTarget{ClusterServer: s, t: t, paused: new(atomic.Int32)}
		target.paused.Store(-1)
		watched := h.watchIdleClient(t, target)
		p.play(t, h, target, connect, &faultLog, func() { time.Sleep(time.Minute) })
		watched()
		kept := map[string]bool{}
		for _, labels := range h.final {
			for _, label := range labels {
				kept[label] = true
			}
		}
		if p.dialect != nil || overgrpc.Embedded() {
			require.Empty(t, s.RolledBack(), "a cluster from 20.6 on loses nothing that it has confirmed or delivered")
		}
		for _, e := range s.RolledBack() {
			if label, ours := h.ids[e.ID]; ours {
				h.rolledBack[rolledBackKey(e.Stream, e.Number, label)] = true
				h.gone[label] = !kept[label]
			}
		}
	})
	return h, faultLog.String()
}

// play injects the faults while the clients work, and then reads the final state. The function waitForDeliveries
// returns when all events should have been delivered.
func (p *clusterPlan) play(t *testing.T, h *clusterHistory, s target, connect clusterClient, faultLog *strings.Builder, waitForDeliveries func()) {
	t.Helper()
	var clients []client
	for _, opts := range p.clients {
		clients = append(clients, connect(s.Client(t, opts...), h))
	}
	following, stop := context.WithCancel(t.Context())
	var followers sync.WaitGroup
	defer followers.Wait()
	defer stop()
	for _, stream := range p.streams {
		h.handled[stream] = map[string]bool{}
		settings := persistent.DefaultSettings()
		require.NoError(t, persistent.Create(t.Context(), s.Client(t), stream, "g", settings))
	}
	for _, stream := range p.streams {
		followers.Go(func() { h.handle(following, t, s.Client(t), stream) })
		followers.Go(func() { h.follow(following, t, s.Client(t), stream) })
		followers.Go(func() { h.listen(following, t, s.Client(t), stream, p.runs) })
	}
	working, done := context.WithCancel(t.Context())
	defer done()
	var workers, others sync.WaitGroup
	for i, script := range p.scripts {
		workers.Go(func() { work(t.Context(), &h.history, i, clients[i%len(clients)], script) })
	}
	others.Go(func() { h.faults = p.injectNodeFaults(working, h, s, faultLog) })
	workers.Wait()
	done()
	others.Wait()
	p.readFinalState(t, h, s)
	waitForDeliveries()
}

// readFinalState records the events of each stream after the run, and checks that every node has all of them.
func (p *clusterPlan) readFinalState(t *testing.T, h *clusterHistory, s target) {
	t.Helper()
	time.Sleep(10 * time.Second) // time for nodes that are restarting
	s.Ready()
	last := s.Client(t)
	for _, stream := range p.streams {
		for e, err := range last.ReadStream(t.Context(), stream, eventstore.Start) {
			if err != nil {
				require.ErrorIs(t, err, eventstore.ErrStreamNotFound)
				break
			}
			h.final[stream] = append(h.final[stream], label(e, int64(len(h.final[stream]))))
		}
		h.run(t.Context(), len(p.scripts), last, operation{stream: stream, do: doReadStream}, -1)
		for id := range s.Nodes() {
			s.waitUntil(func(ctx context.Context) error { return h.checkNode(ctx, s, id, stream) })
		}
	}
}

// checkNode returns an error unless the node has all events of the final state.
func (h *clusterHistory) checkNode(ctx context.Context, s target, id int, stream string) error {
	c, err := s.clientOfNode(ctx, id)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	page, err := c.ReadPage(ctx, stream, eventstore.Start, 4096, eventstore.RequireLeader(false))
	if err != nil && !errors.Is(err, eventstore.ErrStreamNotFound) {
		return err
	}
	var there []string
	for n, e := range page.Events {
		there = append(there, label(e, int64(n)))
	}
	if !slices.Equal(h.final[stream], there) {
		return fmt.Errorf("node %d has the events %v in %s, the leader has %v", id, there, stream, h.final[stream])
	}
	return nil
}

// follow records the events that a subscription delivers. If its history has changed, the next one goes on after it.
func (h *clusterHistory) follow(ctx context.Context, t *testing.T, c *eventstore.Client, stream string) {
	last := int64(-1)
	subscribe := func() error {
		sub, err := subscription.Open(ctx, c, subscription.Config{Stream: stream, From: eventstore.At(last + 1)})
		if err != nil {
			return err
		}
		defer func() { _ = sub.Close() }()
		for {
			e, err := sub.Recv(ctx)
			if err != nil {
				return err
			}
			last = e.Event.Number
			h.record(h.followed, stream, e)
		}
	}

	for {
		err := subscribe()
		switch {
		case ctx.Err() != nil:
			return
		case !errors.Is(err, eventstore.ErrHistoryChanged):
			t.Errorf("subscription to %s: %v", stream, err)
			return
		}
		h.record(h.ended, stream, eventstore.ResolvedEvent{Event: &eventstore.Event{Number: last}})
	}
}

// leaseTTL is shorter than a run of a listener. A listener that could not release its lease waits until it expires.
const leaseTTL = 4 * time.Second

var errNotNow = errors.New("handler fails on purpose")

// listen records the events that a listener handles. The listener runs several times, its handler sometimes fails,
// and it stores its checkpoints in the cluster.
func (h *clusterHistory) listen(ctx context.Context, t *testing.T, c *eventstore.Client, stream string, runs []time.Duration) {
	store := listener.StreamStore(c, "checkpoint-")
	calls := 0
	l, err := listener.New(c, listener.Config{Stream: stream, Store: store, SaveEvery: 3, LeaseTTL: leaseTTL}, func(_ context.Context, e eventstore.ResolvedEvent) error {
		if calls++; calls%7 == 0 {
			return errNotNow
		}
		h.record(h.listened, stream, e)
		return nil
	})
	if err != nil {
		t.Errorf("create the listener of %s: %v", stream, err)
		return
	}
	for n := 0; ctx.Err() == nil; n++ {
		run, cancel := context.WithTimeout(ctx, runs[n%len(runs)])
		err := l.Run(run)
		over := run.Err() != nil
		cancel()
		var beyond *listener.BeyondEndError
		switch {
		case err == nil:
		case errors.As(err, &beyond), errors.Is(err, eventstore.ErrHistoryChanged):
			if beyond == nil { // it is not known where the change begins
				beyond = &listener.BeyondEndError{Checkpoint: l.Status().Checkpoint, End: eventstore.Start}
			}
			number, _ := beyond.Checkpoint.Number()
			tick := h.tick()
			h.mu.Lock()
			h.beyond[stream] = append(h.beyond[stream], delivered{number: number, tick: tick})
			h.mu.Unlock()
			// The text of the error asks the user to do this.
			if err := store.Save(ctx, stream, beyond.End); err != nil && ctx.Err() == nil {
				t.Errorf("move the checkpoint of %s: %v", stream, err)
			}
		case over && gaveUp(err): // the listener could not save its checkpoint before the end
		default:
			t.Errorf("run the listener of %s: %v", stream, err)
			return
		}
	}
}

// handle records the events that the group of a stream delivers.
func (h *clusterHistory) handle(ctx context.Context, t *testing.T, c *eventstore.Client, stream string) {
	g, err := persistent.Join(ctx, c, persistent.Config{Stream: stream, Group: "g"})
	if err != nil {
		t.Errorf("join the group of %s: %v", stream, err)
		return
	}
	err = g.Run(ctx, 1, func(_ context.Context, m *persistent.Message) error {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.handled[stream][string(m.Event.Data)] = true
		return nil
	})
	if err != nil && ctx.Err() == nil {
		t.Errorf("group of %s: %v", stream, err)
	}
	_ = g.Close() //nolint:contextcheck // the error says that acks may be lost
}
