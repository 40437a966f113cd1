package eventsrc_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/slowleader"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/typed"
)

// change is an Update or a Save as its caller has seen it.
type change struct {
	cents []int64 // unique
	after eventsrc.State[ledger]
	err   error
}

// writer is a caller in one of several processes that change the same account.
type writer struct {
	stream  *eventsrc.Stream[AccountEvent]
	ledgers *eventsrc.View[AccountEvent, ledger]
	next    int64 // makes the amounts unique
	changes []change
}

func newWriter(client *eventstore.Client) *writer {
	stream := eventsrc.NewStream(eventsrc.On(client), "account", accountEvents)
	return &writer{stream: stream, ledgers: eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, ledger]{
		Evolve: evolveLedger, Snapshots: eventsrc.SnapshotsOn(client), SnapshotEvery: 10, Logger: slog.New(slog.DiscardHandler),
	})}
}

func (w *writer) change(t *testing.T, rnd *rand.Rand) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if rnd.IntN(8) == 0 {
		ctx, cancel = context.WithTimeout(ctx, time.Duration(rnd.IntN(20))*time.Millisecond)
		defer cancel()
	}
	var c change
	events := make([]AccountEvent, 1+rnd.IntN(3))
	for i := range events {
		w.next++
		events[i] = Deposited{w.next}
		c.cents = append(c.cents, w.next)
	}
	decide := func(ledger) ([]AccountEvent, error) { return events, nil }
	switch rnd.IntN(4) {
	case 0:
		var result eventsrc.Result
		result, c.err = w.stream.Save(ctx, "7", w.stream.Insert(events...))
		c.after.Sequence = result.Sequence
	case 1: // the call is repeated, whatever its result is
		id := eventsrc.RequestID(fmt.Sprint(w.next))
		_, _ = w.ledgers.Update(ctx, "7", decide, id)
		c.after, c.err = w.ledgers.Update(t.Context(), "7", decide, id)
	default:
		c.after, c.err = w.ledgers.Update(ctx, "7", decide)
	}
	w.changes = append(w.changes, c)
}

// check compares what a writer has seen with the events in the stream.
func (w *writer) check(t *testing.T, stored []int64, counts map[string]int) {
	t.Helper()
	for _, c := range w.changes {
		at := slices.Index(stored, c.cents[0])
		unknown := eventstore.MaybeApplied(c.err)
		switch {
		case c.err == nil:
			counts["stored"]++
			require.NotEqual(t, -1, at, "%v was lost", c.cents)
			require.Equal(t, int64(at+len(c.cents)-1), c.after.Sequence)
			if c.after.Exists() {
				require.Equal(t, stored[:at+len(c.cents)], c.after.Value.Entries, "the state after %v", c.cents)
			}
		case unknown:
			counts["unknown"]++
		default:
			counts["not stored"]++
			require.True(t, errors.Is(c.err, context.DeadlineExceeded) || errors.Is(c.err, eventsrc.ErrTooManyConflicts), c.err)
			require.Equal(t, -1, at, "%v was stored, but the error was %v", c.cents, c.err)
		}
		if at >= 0 {
			require.LessOrEqual(t, at+len(c.cents), len(stored), "%v was stored in part", c.cents)
			require.Equal(t, c.cents, stored[at:at+len(c.cents)], "stored together")
			require.NotContains(t, stored[at+1:], c.cents[0], "stored twice")
		}
	}
}

// Several writers change one stream while their connections break at random frames. No event is lost or stored twice, and
// each writer sees the right state. The environment variable SEEDS is the number of runs, and SEED selects one.
func TestWritersWithLostConnections(t *testing.T) { playWriters(t, eventstoretest.Run) }

func TestWritersOnASlowLeader(t *testing.T) { playWriters(t, slowleader.Run) }

// runFunc starts a server.
type runFunc func(testing.TB, ...eventstoretest.Option) *eventstoretest.Server

func playWriters(t *testing.T, run runFunc) {
	t.Helper()
	counts := make(map[string]int)
	for seed := range faultnet.Seeds(t, testenv.ByLane(3, 10)) {
		synctest.Test(t, func(t *testing.T) {
			srv := run(t, eventstoretest.InMemory())
			var mu sync.Mutex
			faults := rand.New(rand.NewPCG(seed, 0))
			srv.Intercept(func(*eventstoretest.Frame) eventstoretest.Fault {
				mu.Lock()
				defer mu.Unlock()
				switch faults.IntN(60) {
				case 0:
					return eventstoretest.Cut
				case 1:
					return eventstoretest.CutAfter
				case 2:
					return eventstoretest.Delay(time.Duration(faults.IntN(30)) * time.Millisecond)
				}
				return eventstoretest.Pass
			})
			var writers []*writer
			var group sync.WaitGroup
			processes := []*writer{newWriter(srv.Client(t)), newWriter(srv.Client(t))}
			for i := range 8 {
				w := &writer{stream: processes[i%2].stream, ledgers: processes[i%2].ledgers, next: int64(i+1) * 1_000_000}
				writers = append(writers, w)
				group.Go(func() {
					rnd := rand.New(rand.NewPCG(seed, uint64(i)+1))
					for range 15 {
						w.change(t, rnd)
						time.Sleep(time.Duration(rnd.IntN(5)) * time.Millisecond)
					}
				})
			}
			group.Wait()

			direct, err := eventstore.Connect(t.Context(), srv.DirectURL(), eventstore.WithDialer(srv.Dial))
			require.NoError(t, err)
			defer func() { require.NoError(t, direct.Close()) }()
			var stored []int64
			for e, err := range typed.Events(accountEvents, direct.ReadStream(t.Context(), "account-7", eventstore.Start)) {
				require.NoError(t, err)
				stored = append(stored, e.Value.(Deposited).Cents)
			}
			t.Logf("repeat it with SEED=%d", seed)
			for _, w := range writers {
				w.check(t, stored, counts)
			}
		})
	}
	t.Log(counts)
}
