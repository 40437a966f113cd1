package atomicstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// process is a program with a store. The random test restarts it.
type process interface {
	request(ctx context.Context, a *attempt, validate func(context.Context, total) error, opts []atomicstore.Option) error
	Close() error
}

type listProcess struct{ *atomicstore.Store[LotEvent] }

func (p listProcess) request(ctx context.Context, a *attempt, validate func(context.Context, total) error, opts []atomicstore.Option) error {
	result, err := p.StoreAllIfValid(ctx, a.scope, a.events(), func(ctx context.Context, past past) error {
		return validate(ctx, total{}.after(bids(past)...))
	}, opts...)
	a.state = total{}.after(bids(result.Events)...)
	a.record(result.Stored)
	return err
}

type foldedProcess struct {
	*atomicstore.FoldedStore[LotEvent, total]
}

func (p foldedProcess) request(ctx context.Context, a *attempt, validate func(context.Context, total) error, opts []atomicstore.Option) error {
	result, err := p.StoreAllIfValid(ctx, a.scope, a.events(), validate, opts...)
	a.state = result.State
	a.record(result.Stored)
	return err
}

func (a *attempt) events() (events []LotEvent) {
	for _, c := range a.cents {
		events = append(events, BidPlaced{c})
	}
	return events
}

func (a *attempt) record(stored past) {
	a.stored = nil
	for _, e := range stored {
		a.stored = append(a.stored, e.Event.Number)
	}
}

// run is one run of the random test.
type run struct {
	connect func(testing.TB, ...eventstore.Option) *eventstore.Client
	fault   func(rnd *rand.Rand)
	direct  *eventstore.Client // reads what is stored
	over    atomic.Bool        // all requests are answered

	mu        sync.Mutex
	processes []process
	attempts  []*attempt
}

func (r *run) start(t *testing.T, i int) process {
	t.Helper()
	client := r.connect(t)
	cfg := atomicstore.Config[LotEvent]{Category: "lot", Events: lotEvents, Timeout: 20 * time.Millisecond, CacheSize: 60}
	if i%2 == 0 {
		s, err := atomicstore.New(client, cfg)
		require.NoError(t, err)
		return listProcess{s}
	}
	s, err := atomicstore.NewFolded(client, atomicstore.FoldedConfig[LotEvent, total]{
		Config: cfg, Snapshots: "total", SnapshotEvery: 7,
		Fold: func(s total, e typed.Event[LotEvent]) total { return s.after(e.Value.(BidPlaced).Cents) },
	})
	require.NoError(t, err)
	return foldedProcess{s}
}

// stored returns the values in the stream of a scope.
func (r *run) stored(t *testing.T, scope string) []int64 {
	t.Helper()
	var events past
	for e, err := range typed.Events(lotEvents, r.direct.ReadStream(t.Context(), "lot-"+scope, eventstore.Start)) {
		if errors.Is(err, eventstore.ErrStreamNotFound) {
			break
		}
		require.NoError(t, err)
		events = append(events, e)
	}
	return bids(events)
}

// work makes requests, one after the other.
func (r *run) work(t *testing.T, rnd *rand.Rand, worker int) {
	t.Helper()
	for i := range 12 {
		request := attempt{scope: string("ab"[rnd.IntN(2)])}
		for j := range 1 + rnd.IntN(3) {
			request.cents = append(request.cents, int64(worker*10_000+i*100+j*10+rnd.IntN(10)))
		}
		repeats := 1
		if rnd.IntN(2) == 0 {
			request.id, repeats = fmt.Sprint(worker, ".", i), 1+rnd.IntN(3)
		}
		for range repeats {
			a := request
			r.attempt(t, rnd, &a)
			time.Sleep(time.Duration(rnd.IntN(5)) * time.Millisecond)
		}
	}
}

func (r *run) attempt(t *testing.T, rnd *rand.Rand, a *attempt) {
	t.Helper()
	n := rnd.IntN(3)
	r.mu.Lock()
	p := r.processes[n]
	r.attempts = append(r.attempts, a)
	r.mu.Unlock()
	timeout := time.Minute
	if rnd.IntN(8) == 0 {
		timeout = time.Duration(rnd.IntN(20)) * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var opts []atomicstore.Option
	if a.id != "" {
		opts = append(opts, atomicstore.RequestID(a.id))
	}
	a.process = fmt.Sprint("process ", n)
	a.before = len(r.stored(t, a.scope))
	a.err = p.request(ctx, a, func(_ context.Context, s total) error {
		took := time.Duration(rnd.IntN(3)) * time.Millisecond
		if a.late = rnd.IntN(10) == 0; a.late {
			took = 30 * time.Millisecond
		}
		time.Sleep(took)
		if !s.allows(a.cents[0]) {
			return errRejected
		}
		return nil
	}, opts)
	a.after = len(r.stored(t, a.scope))
}

// disturb causes faults until the run is over.
func (r *run) disturb(t *testing.T, rnd *rand.Rand) {
	t.Helper()
	for !r.over.Load() {
		time.Sleep(time.Duration(rnd.IntN(30)) * time.Millisecond)
		if rnd.IntN(5) > 0 {
			r.fault(rnd)
			continue
		}
		n := rnd.IntN(3)
		next := r.start(t, n)
		r.mu.Lock()
		p := r.processes[n]
		r.processes[n] = next
		r.mu.Unlock()
		require.NoError(t, p.Close())
	}
}

// oneServer returns a run with a server whose connections break.
func oneServer(t *testing.T) (*run, *eventstoretest.Server) {
	t.Helper()
	srv := eventstoretest.Run(t, eventstoretest.InMemory())
	return breakingConnections(t, srv), srv
}

func breakingConnections(t *testing.T, srv *eventstoretest.Server) *run {
	t.Helper()
	direct, err := eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, direct.Close()) })
	return &run{connect: srv.Client, direct: direct, fault: func(rnd *rand.Rand) {
		switch rnd.IntN(4) {
		case 0:
			srv.Cut()
		case 1:
			once(srv, messages.WriteEventsCompleted, eventstoretest.Cut) // stored, but without a reply
		case 2:
			once(srv, messages.WriteEvents, eventstoretest.CutAfter)
		case 3:
			once(srv, messages.ReadStreamEventsForwardCompleted, eventstoretest.Delay(10*time.Millisecond))
		}
	}}
}

// cluster returns a run with a cluster that loses its leader again and again.
func cluster(t *testing.T, opts ...eventstoretest.Option) *run {
	t.Helper()
	s := eventstoretest.Cluster(t, 3, append(opts, eventstoretest.InMemory())...)
	return &run{connect: s.Client, direct: s.Client(t), fault: func(rnd *rand.Rand) {
		s.Ready()
		leader := s.Leader()
		if rnd.IntN(2) == 0 {
			s.Kill(leader)
			time.Sleep(time.Duration(rnd.IntN(5000)) * time.Millisecond)
			s.Start(leader)
		} else {
			s.Pause(leader)
			time.Sleep(time.Duration(rnd.IntN(5000)) * time.Millisecond)
			s.Resume(leader)
		}
	}}
}

// play makes a random run, and returns what is wrong.
func play(t *testing.T, seed uint64, begin func(t *testing.T) *run) (counts map[string]int, wrong error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := begin(t)
		for i := range 3 {
			r.processes = append(r.processes, r.start(t, i))
		}
		var workers, faults sync.WaitGroup
		faults.Go(func() { r.disturb(t, rand.New(rand.NewPCG(seed, 0))) })
		for i := range 6 {
			workers.Go(func() { r.work(t, rand.New(rand.NewPCG(seed, uint64(i)+1)), i) })
		}
		workers.Wait()
		r.over.Store(true)
		faults.Wait()
		for _, p := range r.processes {
			require.NoError(t, p.Close())
		}
		counts, wrong = r.check(map[string][]int64{"a": r.stored(t, "a"), "b": r.stored(t, "b")})
	})
	return counts, wrong
}

// Each event is accepted after exactly the events that are stored before it. Three processes store events in two scopes, while
// connections break, validations are late, callers give up, and processes restart. The environment variable SEEDS is the number
// of runs, and SEED selects one.
func TestRandomRequests(t *testing.T) {
	playAll(t, 10, func(t *testing.T) *run { t.Helper(); r, _ := oneServer(t); return r })
}

func TestRandomRequestsToASlowLeader(t *testing.T) {
	playAll(t, 5, func(t *testing.T) *run { return breakingConnections(t, slowleader.Run(t)) })
}

// TestRandomRequestsToACluster is TestRandomRequests with a cluster that loses its leader.
func TestRandomRequestsToACluster(t *testing.T) {
	playAll(t, 3, func(t *testing.T) *run { return cluster(t) })
}

func TestRandomRequestsToASecureCluster(t *testing.T) {
	secure := eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()})
	playAll(t, 3, func(t *testing.T) *run { return cluster(t, secure) })
}

func playAll(t *testing.T, seeds int, begin func(*testing.T) *run) {
	t.Helper()
	sum := make(map[string]int)
	for seed := range faultnet.Seeds(t, seeds) {
		counts, wrong := play(t, seed, begin)
		require.NoError(t, wrong, "repeat it with SEED=%d", seed)
		for kind, n := range counts {
			sum[kind] += n
		}
	}
	t.Log(sum)
}
