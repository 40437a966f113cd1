package chaos_test

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

// ordersWorker is a worker on $all that records the events that it gets.
type ordersWorker struct {
	cfg      persistent.Config
	settings persistent.Settings
	stop     func()

	mu      sync.Mutex
	handled map[uuid.UUID]bool
}

func newOrdersWorker(group string, inWorker, inServer eventstore.Filter) *ordersWorker {
	w := &ordersWorker{
		cfg:      persistent.Config{Stream: eventstore.AllStreams, Group: group, Where: inWorker, Window: 64},
		settings: persistent.DefaultSettings(), handled: map[uuid.UUID]bool{},
	}
	w.settings.From, w.settings.Where = eventstore.End, inServer
	return w
}

func (w *ordersWorker) handle(_ context.Context, m *persistent.Message) error {
	time.Sleep(100 * time.Millisecond)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handled[m.Event.ID] = true
	return nil
}

func (w *ordersWorker) start(t *testing.T, c *eventstore.Client) {
	t.Helper()
	sub, err := persistent.CreateAndJoin(t.Context(), c, w.cfg, w.settings)
	require.NoError(t, err)
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(t, sub.Run(t.Context(), 2, w.handle)) })
	w.stop = func() {
		_ = sub.Close() // after a fault, the last acknowledgements may be lost
		running.Wait()
	}
}

// Orders and other events are written while leaders are killed and deposed, and workers are deployed. A worker that filters as the
// manual teaches gets each order and nothing else. One whose group has the same filter on the server misses orders.
func TestOnlyAServerSideFilterLosesEventsInElections(t *testing.T) {
	var written, missed int
	for seed := range faultnet.Seeds(t, testenv.ByLane(1, 10)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dialect := server.Dialect261()
				dialect.TLS = seed%2 == 0
				nodes := eventstoretest.Cluster(t, 3, eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: dialect}), eventstoretest.Projections())
				c, err := eventstore.Connect(t.Context(), nodes.GRPCURL(), eventstore.WithDialer(nodes.Dial), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
				require.NoError(t, err)
				defer func() { require.NoError(t, c.Close()) }()
				safe := newOrdersWorker("worker", eventstore.Category("order"), eventstore.Filter{})
				lossy := newOrdersWorker("server", eventstore.Filter{}, eventstore.StreamPrefix("order-"))
				safe.start(t, c)
				lossy.start(t, c)
				r, orders := rand.New(rand.NewPCG(seed, 0)), map[uuid.UUID]bool{}
				for round := range 9 {
					deploys := round == 0 || r.IntN(3) == 0 // the first time, the groups lack a checkpoint
					if deploys {
						safe.stop()
						lossy.stop()
					}
					writeOrders(t, c, r, orders)
					time.Sleep(2*time.Second + time.Duration(r.IntN(4000))*time.Millisecond)
					if forceElection(nodes, round); deploys {
						safe.start(t, c)
						lossy.start(t, c)
					}
				}
				time.Sleep(2 * time.Minute)
				safe.stop()
				lossy.stop()
				require.Equal(t, orders, safe.handled)
				require.Less(t, len(lossy.handled), len(orders))
				written, missed = written+len(orders), missed+len(orders)-len(lossy.handled)
			})
		})
	}
	t.Logf("of %d orders, the group with a server-side filter missed %d", written, missed)
}

// writeOrders writes a burst of orders and other events, and adds the ids of the orders.
func writeOrders(t *testing.T, c *eventstore.Client, r *rand.Rand, orders map[uuid.UUID]bool) {
	t.Helper()
	for i := range 10 + r.IntN(10) {
		stream, events := []string{"order-", "other-"}[i%2]+uuid.NewString(), make([]eventstore.EventData, 1+r.IntN(30))
		for k := range events {
			if events[k] = (eventstore.EventData{ID: uuid.New(), Type: "placed"}); i%2 == 0 {
				orders[events[k].ID] = true
			}
		}
		_, err := c.Append(t.Context(), stream, eventstore.NoStream, events)
		require.NoError(t, err)
	}
}

// forceElection restarts all nodes, kills the leader or pauses it, in turn.
func forceElection(nodes *eventstoretest.ClusterServer, round int) {
	switch leader := nodes.Leader(); round % 3 {
	case 0:
		for id := range 3 {
			nodes.Kill(id)
		}
		for id := range 3 {
			nodes.Start(id)
		}
	case 1:
		nodes.Kill(leader)
		time.Sleep(5 * time.Second)
		nodes.Start(leader)
	default:
		nodes.Pause(leader)
		time.Sleep(10 * time.Second)
		nodes.Resume(leader)
	}
	nodes.Ready()
}
