// Package busy simulates a server that others are using, for tests in virtual time. With its defaults, events are written during
// each round trip of the client under test, so no page of $all is ever empty.
package busy

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

const (
	roundTrip = 20 * time.Millisecond
	// Interval is the time between two writes.
	Interval = 10 * time.Millisecond
)

// Distant returns a dialer whose round trip is longer than Interval.
func Distant(network faultnet.Dialer) faultnet.Distance {
	return faultnet.Distance{Inner: network, RoundTrip: roundTrip}
}

// Write appends an event to one of five streams of a category in each Interval, until the test ends. The data of the events counts
// up from 0. It returns the number of acknowledged events.
func Write(tb testing.TB, client *eventstore.Client, category string) *atomic.Int64 {
	tb.Helper()
	ctx := tb.Context()
	written := new(atomic.Int64)
	var writing sync.WaitGroup
	tb.Cleanup(writing.Wait)
	writing.Go(func() {
		for n := 0; ; n++ {
			_, err := client.AppendOne(ctx, fmt.Sprint(category, "-", n%5), eventstore.Any, eventstore.JSONEvent("counted", n))
			if ctx.Err() != nil {
				return
			}
			if err != nil {
				tb.Errorf("the server is no longer busy: %v", err)
				return
			}
			written.Add(1)
			time.Sleep(Interval)
		}
	})
	return written
}
