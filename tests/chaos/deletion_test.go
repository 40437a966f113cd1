package chaos_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cenkalti/backoff/v4"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
	"github.com/goeventstore/eventstore/typed"
)

// Three replicas create, update and delete the same carts, and repeat each other's requests. Meanwhile replies are lost
// and leaders fail. The log of all events, which still has the truncated ones, must then explain every answer.
func TestDeletionsUnderFire(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(4, 24)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newCartRun(t, seed)
				r.play()
				r.finishDeletions()
				r.checkLog()
			})
		})
	}
}

// cartEvent records which state its decision has seen.
type cartEvent struct {
	Request string // empty in a closing event
	Seen    cart
}

type cart struct {
	Events   int // since the last tombstone
	IsClosed bool
}

var cartEvents = typed.NewRegistry[cartEvent](typed.JSON[cartEvent]("cart-changed"))

func (c cart) after(e cartEvent) cart { return cart{Events: c.Events + 1, IsClosed: e.Request == ""} }

func closeCart(s eventsrc.State[cart]) ([]cartEvent, error) {
	if s.Value.Events == 0 || s.Value.IsClosed {
		return nil, nil
	}
	return []cartEvent{{Seen: s.Value}}, nil
}

// cartAnswer is what a command that has succeeded was told.
type cartAnswer struct {
	request  string
	sequence int64
	value    cart
}

// cartModel is what the callers know about one cart.
type cartModel struct {
	requests []string
	answers  []cartAnswer
	last     int64 // the highest sequence of an answer, or -1
	deleted  int64 // a Delete that has succeeded began when last had this value, or -1
}

type cartReplica struct {
	stream       *eventsrc.Stream[cartEvent]
	view         *eventsrc.View[cartEvent, cart]
	losesReplies atomic.Bool // the next reply breaks its connection instead of arriving
}

// lossyConn is a connection of a replica.
type lossyConn struct {
	net.Conn
	replica *cartReplica
}

func (c lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Millisecond)
	if c.replica.losesReplies.Swap(false) {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return n, err
}

const (
	cartCount    = 6
	stepsPerCart = 8 // of each replica
)

type cartRun struct {
	t         *testing.T
	seed      uint64
	nodes     elections
	mayReopen bool // the views have AllowTruncated
	replicas  []*cartReplica

	mu    sync.Mutex
	carts [cartCount]cartModel
}

func newCartRun(t *testing.T, seed uint64) *cartRun {
	t.Helper()
	t.Cleanup(func() { time.Sleep(time.Second) }) // until no connection sleeps any more
	r := &cartRun{t: t, seed: seed, mayReopen: seed%2 == 1}
	for i := range r.carts {
		r.carts[i] = cartModel{last: -1, deleted: -1}
	}

	dialect := server.Dialect2310()
	if r.nodes.overGRPC = seed/2%2 == 1; r.nodes.overGRPC {
		dialect = server.Dialect261()
	}
	dialect.TLS = false
	r.nodes.ClusterServer = eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}))

	for range 3 {
		r.replicas = append(r.replicas, r.newReplica())
	}
	return r
}

func (r *cartRun) newReplica() *cartReplica {
	replica := new(cartReplica)
	url := r.nodes.URL()
	if r.nodes.overGRPC {
		url = r.nodes.GRPCURL()
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := r.nodes.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return lossyConn{c, replica}, nil
	}

	client, err := eventstore.Connect(r.t.Context(), url, eventstore.WithDialer(dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)),
		eventstore.WithBackoff(func() backoff.BackOff { return backoff.NewConstantBackOff(100 * time.Millisecond) }))
	require.NoError(r.t, err)
	r.t.Cleanup(func() { require.NoError(r.t, client.Close()) })

	replica.stream = eventsrc.NewStream(eventsrc.On(client), "cart", cartEvents)
	replica.view = eventsrc.NewView(replica.stream, eventsrc.ViewConfig[cartEvent, cart]{
		Evolve:         func(c cart, e typed.Event[cartEvent]) cart { return c.after(e.Value) },
		AllowTruncated: r.mayReopen,
		Snapshots:      eventsrc.SnapshotsOn(client),
		SnapshotEvery:  3,
	})
	return replica
}

// play runs the replicas, and injects faults until they have taken all their steps.
func (r *cartRun) play() {
	var running atomic.Int64
	for i, replica := range r.replicas {
		running.Add(1)
		go func() {
			defer running.Add(-1)
			random := rand.New(rand.NewPCG(r.seed, uint64(i)))
			for step := range cartCount * stepsPerCart {
				r.step(replica, random, max(step/stepsPerCart-random.IntN(2), 0))
			}
		}()
	}

	random := rand.New(rand.NewPCG(r.seed, 3))
	for failovers := 0; running.Load() > 0; {
		time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
		if random.IntN(5) > 0 || failovers == 2 {
			r.replicas[random.IntN(len(r.replicas))].losesReplies.Store(true)
			continue
		}

		failovers++
		r.nodes.Start(r.nodes.loseLeader())
		r.nodes.Ready()
	}
}

// step makes one random call for a cart.
func (r *cartRun) step(replica *cartReplica, random *rand.Rand, id int) {
	timeout := time.Minute
	if random.IntN(5) == 0 { // the caller stops between any two requests
		timeout = time.Duration(random.IntN(15_000)) * time.Microsecond
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()

	before := r.model(id)
	request := fmt.Sprintf("%x", random.Uint64())
	switch n := random.IntN(12); {
	case n < 1:
		r.create(ctx, replica, id, request)
	case n < 3 && len(before.requests) > 0:
		r.update(ctx, replica, id, before.requests[random.IntN(len(before.requests))])
	case n < 8:
		r.update(ctx, replica, id, request)
	case n < 9:
		_ = r.delete(ctx, replica, id) // a later step or finishDeletions repeats it
	case n < 11:
		r.read(ctx, replica, id)
	default:
		r.resume(ctx, replica, id)
	}
}

func (r *cartRun) model(id int) cartModel {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.carts[id]
}

func (r *cartRun) record(id int, change func(m *cartModel)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.carts[id])
}

func (r *cartRun) recordAnswer(id int, a cartAnswer) {
	r.record(id, func(m *cartModel) {
		m.answers = append(m.answers, a)
		m.last = max(m.last, a.sequence)
	})
}

// isFinal reports whether the model says that a cart is deleted for good.
func (r *cartRun) isFinal(m cartModel) bool { return m.deleted >= 0 && !r.mayReopen }

func (r *cartRun) create(ctx context.Context, replica *cartReplica, id int, request string) {
	before := r.model(id)
	result, err := replica.stream.Save(ctx, fmt.Sprint(id), replica.stream.IfSequence(-1, cartEvent{Request: request}))
	if err == nil {
		assert.EqualValues(r.t, -1, before.last, "cart %d was created again", id)
		r.recordAnswer(id, cartAnswer{request, result.Sequence, cart{Events: 1}})
	}
}

func (r *cartRun) update(ctx context.Context, replica *cartReplica, id int, request string) {
	before := r.model(id)
	r.record(id, func(m *cartModel) { m.requests = append(m.requests, request) })

	after, err := replica.view.Update(ctx, fmt.Sprint(id), func(c cart) ([]cartEvent, error) {
		return []cartEvent{{Request: request, Seen: c}}, nil
	}, eventsrc.RequestID(request))
	if err != nil {
		return
	}

	if !after.Repeated {
		assert.False(r.t, r.isFinal(before), "the deleted cart %d has accepted a command", id)
	}
	r.recordAnswer(id, cartAnswer{request, after.Sequence, after.Value})
}

func (r *cartRun) delete(ctx context.Context, replica *cartReplica, id int) error {
	before := r.model(id)
	err := replica.view.Delete(ctx, fmt.Sprint(id), closeCart)
	if err == nil {
		r.record(id, func(m *cartModel) { m.deleted = max(m.deleted, before.last) })
	}
	return err
}

func (r *cartRun) read(ctx context.Context, replica *cartReplica, id int) {
	before := r.model(id)
	state, err := replica.view.Get(ctx, fmt.Sprint(id))
	if err == nil {
		assert.False(r.t, r.isFinal(before), "the deleted cart %d has a state", id)
		assert.LessOrEqual(r.t, int64(state.Value.Events), state.Sequence-before.deleted, "cart %d has deleted events in its state", id)
	}

	mustBeDeleted := r.isFinal(before) || errors.Is(err, eventsrc.ErrTruncated)
	if isDeleted, err := replica.view.IsDeleted(ctx, fmt.Sprint(id)); err == nil && mustBeDeleted {
		assert.True(r.t, isDeleted, "cart %d is neither readable nor deleted", id)
	}
}

// resume follows a cart after an event that is known to be stored.
func (r *cartRun) resume(ctx context.Context, replica *cartReplica, id int) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	for _, err := range replica.stream.Follow(ctx, fmt.Sprint(id), eventstore.After(r.model(id).last)) {
		assert.NotErrorIs(r.t, err, subscription.ErrBeyondEnd)
	}
}

// finishDeletions deletes each cart without faults, and checks what remains of it.
func (r *cartRun) finishDeletions() {
	time.Sleep(3 * time.Second) // abandoned requests have arrived
	for _, replica := range r.replicas {
		replica.losesReplies.Store(false)
	}

	ctx := r.t.Context()
	storage := eventsrc.On(r.nodes.eagerClient(r.t))
	for id := range cartCount {
		replica := r.replicas[id%len(r.replicas)]
		require.NoError(r.t, r.delete(ctx, replica, id))

		page, err := storage.ReadPage(ctx, fmt.Sprint("cart-", id), 0, 100)
		require.NoError(r.t, err)
		if page.Last < 0 {
			continue
		}
		require.Len(r.t, page.Events, 2, "cart %d", id)
		require.Equal(r.t, tombstone.Type, page.Events[1].Event.Type)

		stored, err := replica.view.Get(ctx, fmt.Sprint(id), eventsrc.StoredEarliest())
		require.NoError(r.t, err)
		require.EqualValues(r.t, -1, stored.Sequence, "cart %d has a snapshot", id)
	}
}

// checkLog replays all events that were ever stored, and compares them with the answers.
func (r *cartRun) checkLog() {
	log := make(map[string][]eventstore.ResolvedEvent)
	for e, err := range r.nodes.eagerClient(r.t).ReadAll(r.t.Context(), eventstore.Start, eventstore.RawLinks()) {
		require.NoError(r.t, err)
		if key, isCart := strings.CutPrefix(e.Event.Stream, "cart-"); isCart {
			log[key] = append(log[key], e)
		}
	}
	require.NotEmpty(r.t, log)

	for id, m := range r.carts {
		require.Subset(r.t, r.replay(log[fmt.Sprint(id)]), m.answers, "cart %d has given an answer that its events do not explain", id)
	}
}

// replay checks the events of one cart, and returns the right answer for each.
func (r *cartRun) replay(events []eventstore.ResolvedEvent) []cartAnswer {
	answers := []cartAnswer{}
	var state cart
	var requests []string // since the last tombstone
	for i, stored := range events {
		at := fmt.Sprintf("event %d of %s", stored.Event.Number, stored.Event.Stream)
		require.EqualValues(r.t, i, stored.Event.Number, at)

		if stored.Event.Type == tombstone.Type {
			require.True(r.t, state.IsClosed, "%s has deleted an open cart", at)
			require.True(r.t, r.mayReopen || i == len(events)-1, "%s has events behind it", at)
			state = cart{}
			requests = nil
			continue
		}

		e, err := cartEvents.Decode(stored)
		require.NoError(r.t, err)
		require.Equal(r.t, state, e.Value.Seen, "%s was decided on another state", at)
		if e.Value.Request != "" {
			require.False(r.t, slices.Contains(requests, e.Value.Request), "%s repeats a request", at)
		}

		state = state.after(e.Value)
		requests = append(requests, e.Value.Request)
		answers = append(answers, cartAnswer{e.Value.Request, stored.Event.Number, state})
	}
	return answers
}
