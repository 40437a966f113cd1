package saga

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// countCopies gives a replica a view of lots that counts the copies of its states.
func (r *replica) countCopies() *atomic.Int64 {
	copies := new(atomic.Int64)
	clone := func(l lot) lot {
		copies.Add(1)
		return l
	}

	stream := eventsrc.NewStream(eventsrc.On(r.client), "lot", events)
	r.lots = eventsrc.NewView(stream, eventsrc.ViewConfig[any, lot]{Evolve: r.evolve, Clone: clone})
	return copies
}

func TestACommandCopiesTheStateOnlyForItsDecisionAndForEvolve(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.add("lot-1", bid{})
		r := w.newReplica(events)
		copies := r.countCopies()
		r.declare(Config{}, sellWhenCharged).start()

		w.add("payment-1", charged{})
		r.waitIdle().stop()
		w.requireTypes("lot-1", "bid sold")
		require.EqualValues(t, 2, copies.Load())

		w.replay()
		require.Zero(t, w.start(sellWhenCharged).waitIdle().evolved.Load(), "a repeat needs no state")
	})
}

func TestTheFunctionsOfADeadlineShareACopy(t *testing.T) {
	onTCP(t, func(t *testing.T, w *world) {
		w.setDue("1", time.Minute)
		r := w.newReplica(events)
		copies := r.countCopies()

		var beforeDecision atomic.Int64
		r.declare(Config{}, func(r *replica) []Rule {
			return []Rule{Deadline(r.lots, "due", lot.due, func(lot, time.Time) []any {
				beforeDecision.Store(copies.Load())
				return nil
			})}
		}).start().waitIdle()

		copies.Store(0)
		time.Sleep(2 * time.Minute)
		require.EqualValues(t, 1, beforeDecision.Load())
	})
}

func TestTheFirstDecisionOfALongStreamWaitsForFewReads(t *testing.T) {
	const roundTrip = 10 * time.Millisecond

	onTCP(t, func(t *testing.T, w *world) {
		for range 20 {
			w.add("lot-1", slices.Repeat([]any{bid{}}, 1000)...)
		}
		due := w.setDue("1", time.Minute)

		distance := faultnet.Distance{Inner: w.srv, RoundTrip: roundTrip}
		w.newReplica(events, eventstore.WithDialer(distance.Dial)).declare(Config{}, expiry).start()
		time.Sleep(2 * time.Minute)

		last, err := w.client.LastEvent(t.Context(), "lot-1")
		require.NoError(t, err)
		require.Equal(t, "expired", last.Event.Type)

		trips := int(last.Event.Created.Sub(due) / roundTrip)
		t.Logf("the decision was stored after %d round trips", trips)
		require.LessOrEqual(t, trips, 20)
	})
}
