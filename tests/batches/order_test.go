package batches_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// orderCase is a way in which one goroutine appends to one stream with AppendAsync.
type orderCase struct {
	login     string // a 23.10 reorders the requests of "ops"
	roundTrip time.Duration
	exact     bool // exact versions instead of Any
	batches   bool
}

func forOrderCases(t *testing.T, test func(t *testing.T, o orderCase)) {
	t.Helper()
	for _, login := range []string{"admin", "ops"} {
		for _, roundTrip := range []time.Duration{0, 50 * time.Millisecond} {
			for _, exact := range []bool{false, true} {
				for _, batches := range []bool{true, false} {
					o := orderCase{login, roundTrip, exact, batches}
					t.Run(fmt.Sprintf("%s,%v,exact=%v,batches=%v", login, roundTrip, exact, batches), func(t *testing.T) {
						if (login == "admin") != (roundTrip == 0) {
							testenv.FullLaneOnly(t)
						}
						test(t, o)
					})
				}
			}
		}
	}
}

func (o orderCase) options(network faultnet.Dialer) []eventstore.Option {
	distance := faultnet.Distance{Inner: network, RoundTrip: o.roundTrip}
	return []eventstore.Option{eventstore.WithDialer(distance.Dial), eventstore.WithCredentials(o.login, "changeit"), eventstore.WithBatches(o.batches)}
}

// size returns how many appends a test makes. It needs n of them for enough requests in batches.
func (o orderCase) size(n int) int {
	if o.batches {
		return n
	}
	return n / 4
}

// secondWriter returns a function that sometimes stores up to 8 events in the stream, without faults. With exact
// versions it does nothing, because all later appends would fail.
func (o orderCase) secondWriter(t *testing.T, srv *eventstoretest.Server, seed uint64) func(i int) {
	t.Helper()
	direct, err := eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, direct.Close()) })
	random := rand.New(rand.NewPCG(seed, 2))
	return func(i int) {
		if o.exact || random.IntN(10) > 0 {
			return
		}
		events := make([]eventstore.EventData, 1+random.IntN(8))
		for k := range events {
			events[k].Type = fmt.Sprint("other ", i, ".", k)
		}
		_, err := direct.Append(t.Context(), "s", eventstore.Any, events)
		require.NoError(t, err)
	}
}

func reorderingServer() []eventstoretest.Option {
	return []eventstoretest.Option{eventstoretest.InMemory(), eventstoretest.WithServer(server.Config{Dialect: server.Dialect2310()})}
}

// orderedAppend is an append of a test, with what should happen to it.
type orderedAppend struct {
	write   *eventstore.PendingWrite
	types   []string
	refused bool // its expected version is wrong
	hurried bool // its context may end first
}

// run makes n appends with at most 60 pending ones, and calls before for each. With unusual, some appends have a wrong
// version, another login, an id of the caller, or a short timeout. run then checks the results and the stream.
func (o orderCase) run(t *testing.T, c *eventstore.Client, seed uint64, n int, unusual bool, before func(i int)) {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 0))
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	appends, last := make([]orderedAppend, n), eventstore.NoStream
	for i := range appends {
		if i >= 60 {
			_, _ = appends[i-60].write.Wait(ctx) // requireOrder gets the same result
		}
		if random.IntN(12) == 0 {
			time.Sleep(time.Duration(random.IntN(10_000)) * time.Microsecond)
		}
		before(i)
		a, expected, callCtx := &appends[i], eventstore.Any, ctx
		events := make([]eventstore.EventData, 1+random.IntN(3))
		for k := range events {
			if events[k].Type = fmt.Sprint(i, ".", k); i%2 == 0 {
				events[k] = eventstore.JSONEvent(events[k].Type, nil)
			}
			a.types = append(a.types, events[k].Type)
		}
		if o.exact {
			expected = last
		}
		var opts []eventstore.CallOption
		switch kind := random.IntN(200); {
		case !unusual:
		case kind == 0:
			a.refused, expected = true, 1<<20
		case kind == 1:
			opts = append(opts, eventstore.As("admin", "changeit"))
		case kind < 20 && o.exact:
			events[0].ID = uuid.New()
		case kind < 20:
			short, end := context.WithTimeout(ctx, time.Duration(random.IntN(150_000))*time.Microsecond)
			t.Cleanup(end)
			a.hurried, callCtx = true, short
		}
		if !a.refused {
			last += eventstore.ExpectedVersion(len(events))
		}
		a.write = c.AppendAsync(callCtx, "s", expected, events, opts...)
	}
	requireOrder(t, c, appends)
}

// requireOrder checks that the appends that have succeeded are stored once, in order, and where their results say.
func requireOrder(t *testing.T, c *eventstore.Client, appends []orderedAppend) {
	t.Helper()
	for _, a := range appends {
		_, _ = a.write.Wait(t.Context())
	}
	time.Sleep(time.Second) // for requests whose callers have left
	var stored []string
	for e, err := range c.ReadStream(t.Context(), "s", eventstore.Start) {
		require.NoError(t, err)
		stored = append(stored, e.Event.Type)
	}
	require.Len(t, slices.Compact(slices.Sorted(slices.Values(stored))), len(stored), "no event is stored twice")
	previous := eventstore.NoStream
	for i, a := range appends {
		result, err := a.write.Wait(t.Context())
		switch {
		case a.refused:
			require.ErrorIs(t, err, eventstore.ErrWrongExpectedVersion)
			require.NotContains(t, stored, a.types[0])
		case a.hurried && err != nil:
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.True(t, eventstore.MaybeApplied(err) || !slices.Contains(stored, a.types[0]), "append %d is stored: %v", i, err)
		default:
			require.NoError(t, err, "append %d", i)
			require.Greater(t, result.First, previous, "append %d", i)
			require.Equal(t, a.types, stored[result.First:result.Last+1])
			previous = result.Last
		}
	}
	require.Zero(t, c.Stats().InFlight)
	require.Zero(t, c.Stats().InFlightBytes)
}

// Each of the first requests and replies fails in turn, in each way.
func TestTheOrderOfAppendsSurvivesEachFault(t *testing.T) {
	faults := []struct {
		command messages.Command
		fault   eventstoretest.Fault
	}{
		{messages.WriteEvents, eventstoretest.Cut},
		{messages.WriteEvents, eventstoretest.Drop},
		{messages.WriteEvents, eventstoretest.TooBusy()},
		{messages.WriteEventsCompleted, eventstoretest.Cut},
		{messages.WriteEventsCompleted, eventstoretest.Drop},
	}
	forOrderCases(t, func(t *testing.T, o orderCase) {
		for _, f := range faults {
			for _, at := range testenv.ByLane([]int32{3}, []int32{1, 2, 3, 6}) {
				synctest.Test(t, func(t *testing.T) {
					srv := eventstoretest.Run(t, reorderingServer()...)
					var seen atomic.Int32
					srv.Intercept(func(frame *eventstoretest.Frame) eventstoretest.Fault {
						if frame.Command == f.command && seen.Add(1) == at {
							return f.fault
						}
						return eventstoretest.Pass
					})
					o.run(t, srv.Client(t, o.options(srv)...), 1, o.size(240), false, func(int) {})
					require.GreaterOrEqual(t, seen.Load(), at, "the fault has happened")
				})
			}
		}
	})
}

// randomFaults gives one of so many requests, and of so many replies, each of the first kinds of faults.
func randomFaults(t *testing.T, srv *eventstoretest.Server, seed uint64, oneOf, requestKinds, replyKinds int) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(faultnet.Repeat(t, faultnet.Random(seed, faultnet.Options{})))
		}
	})
	faults := []eventstoretest.Fault{
		eventstoretest.Cut, eventstoretest.CutAfter, eventstoretest.Delay(20 * time.Millisecond), eventstoretest.Drop,
		eventstoretest.TooBusy(), eventstoretest.NotReady(), // only for requests
	}
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 1))
	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
		mu.Lock()
		defer mu.Unlock()
		if n := random.IntN(oneOf); f.Command == messages.WriteEvents && n < requestKinds || f.Command == messages.WriteEventsCompleted && n < replyKinds {
			return faults[n]
		}
		return eventstoretest.Pass
	})
}

func TestTheOrderOfAppendsSurvivesRandomFaults(t *testing.T) {
	forOrderCases(t, func(t *testing.T, o orderCase) {
		if o.exact == o.batches {
			testenv.FullLaneOnly(t)
		}
		for seed := range faultnet.Seeds(t, testenv.ByLane(1, 3)) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, reorderingServer()...)
				randomFaults(t, srv, seed, 60, 6, 4)
				o.run(t, srv.Client(t, o.options(srv)...), seed, o.size(testenv.ByLane(400, 800)), true, o.secondWriter(t, srv, seed))
			})
		}
	})
}

// A cluster up to 5.0 has all appends under way at once. Connections are lost, and replies are lost or late.
func TestTheOrderOfPipelinedAppendsSurvivesLostConnections(t *testing.T) {
	for seed := range faultnet.Seeds(t, testenv.ByLane(2, 10)) {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, eventstoretest.InMemory())
			randomFaults(t, srv, seed, 100, 3, 4)
			o := orderCase{login: "ops", roundTrip: time.Duration(seed%2) * 50 * time.Millisecond}
			o.run(t, srv.Client(t, append(o.options(srv), asOldCluster(t, srv))...), seed, 300, true, o.secondWriter(t, srv, seed))
		})
	}
}

// The leader of a cluster is killed twice while appends are pending.
func TestTheOrderOfAppendsSurvivesNewLeaders(t *testing.T) {
	forOrderCases(t, func(t *testing.T, o orderCase) {
		if o.exact || !o.batches {
			testenv.FullLaneOnly(t)
		}
		synctest.Test(t, func(t *testing.T) {
			nodes := eventstoretest.Cluster(t, 3, reorderingServer()...)
			c := nodes.Client(t, o.options(nodes)...)
			killed := 0
			o.run(t, c, 1, 500, true, func(i int) {
				switch i {
				case 150, 400:
					killed = nodes.Leader()
					nodes.Kill(killed)
				case 250:
					nodes.Start(killed)
					nodes.Ready()
				}
			})
			require.GreaterOrEqual(t, c.Stats().Reconnects, int64(2))
		})
	})
}
