package engine

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/goeventstore/eventstore"
)

// lateWaker is the context of a caller that gets no processor for a while. The delay comes when it first waits.
type lateWaker struct {
	context.Context //nolint:containedctx // it is a context
	isAwake         bool
}

func (c *lateWaker) Done() <-chan struct{} {
	if !c.isAwake {
		c.isAwake = true
		time.Sleep(2 * roundTimeout)
	}
	return c.Context.Done()
}

// countingStorage accepts every append after a round trip.
type countingStorage struct {
	Storage
	events atomic.Int64
}

func (s *countingStorage) Append(
	_ context.Context, _ string, _ eventstore.ExpectedVersion, events []eventstore.EventData,
) (eventstore.WriteResult, error) {
	time.Sleep(10 * time.Millisecond)
	last := eventstore.ExpectedVersion(s.events.Add(int64(len(events))) - 1)
	return eventstore.WriteResult{First: last - eventstore.ExpectedVersion(len(events)-1), Last: last}, nil
}

// The first caller has a round of its own, and the others share the next one. Each of them is quick, wakes up too late
// for its round, or decides too slowly for it, in all combinations.
func TestAQueueNeverWaitsForACallerThatWaitsForIt(t *testing.T) {
	const callers = 5
	const wakesLate, decidesSlowly = 1, 2

	for _, callTimeout := range []time.Duration{0, time.Minute} {
		for combination := range 1 << (2 * (callers - 1)) {
			synctest.Test(t, func(t *testing.T) {
				storage := new(countingStorage)
				e := Engine[int]{Streams: NewStreams(storage), CallTimeout: callTimeout}
				name := fmt.Sprintf("combination %08b with the timeout %v", combination, callTimeout)
				limited, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()

				var deciding atomic.Int64
				var running sync.WaitGroup
				for i := range callers {
					traits := combination << 2 >> (2 * i)
					ctx := limited
					if traits&wakesLate != 0 {
						ctx = &lateWaker{Context: limited}
					}

					decide := func(context.Context, *Turn[int]) ([]eventstore.EventData, error) {
						isAlone := deciding.Add(1) == 1
						defer deciding.Add(-1)
						assert.True(t, isAlone || callTimeout > 0, "two callbacks run at once in %s", name)

						if traits&decidesSlowly != 0 {
							time.Sleep(2 * roundTimeout)
						}
						return []eventstore.EventData{eventstore.EventData{Type: "bid"}.WithNewID()}, nil
					}
					running.Go(func() {
						_, err := e.Do(ctx, Request[int]{Stream: "lot-7", Blind: true, Decide: decide})
						assert.NoError(t, err, name)
					})
					time.Sleep(time.Millisecond)
				}

				running.Wait()
				assert.EqualValues(t, callers, storage.events.Load(), name)
			})
		}
	}
}
