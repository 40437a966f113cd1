package feed_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/listener"
)

// requireRate requires that in each period, the index got at most the documents of that time and those of seconds more.
func (s *searchEngine) requireRate(t *testing.T, rate, seconds float64) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, first := range s.writes {
		sum := 0
		for _, w := range s.writes[i:] {
			sum += len(w.documents)
			require.LessOrEqual(t, float64(sum), rate*(w.at.Sub(first.at).Seconds()+seconds)+1)
		}
	}
}

// The limit also holds for a program that is started again and again, and for calls that are repeated.
func TestTheRateHoldsOverRestarts(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 1000)
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		p.fault = func(call string, after bool) error {
			if call == "write 1" && after && len(p.writes)%3 == 0 {
				return errors.New("the reply was lost")
			}
			return nil
		}
		began := time.Now()
		for p.count(1) < 1000 {
			cfg := p.config(1)
			cfg.Rate = 50
			_, stop := start(t, c, cfg, p)
			after(2300 * time.Millisecond)
			require.NoError(t, stop())
		}
		p.requireRate(t, 50, 1)
		require.Greater(t, time.Since(began), 20*time.Second)
	})
}

// An index that is up to date gets new documents at once, also while another generation is built.
func TestARebuildDoesNotDelayTheLiveGeneration(t *testing.T) {
	bubble(t, func(t *testing.T, _ *eventstoretest.Server, c *eventstore.Client) {
		write(t, c, 1000)
		p := &process{searchEngine: newSearchEngine(t), store: listener.MemoryStore()}
		cfg := p.config(1)
		_, stop := start(t, c, cfg, p)
		after(time.Second)
		require.NoError(t, stop())
		p.writes = nil
		cfg.Generation, cfg.Rate = 2, 20
		_, stop = start(t, c, cfg, p)
		after(time.Second)
		began := time.Now()
		events, late := 0, 0
		for p.live == 1 {
			write(t, c, 5)
			events += 5
			after(101 * time.Millisecond) // SaveAfter, during which the feed waits for more events
			if p.live == 1 && p.count(1) < 1000+events {
				late++
			}
			after(899 * time.Millisecond)
			require.Equal(t, 1000+events, p.count(p.live))
		}
		require.LessOrEqual(t, late, 1, "it only waits at the moment of the switch")
		p.requireRate(t, 20, 2)
		// The live generation needs 5 of the 20 documents in a second, and the new one gets 5 more events to catch up with.
		require.InDelta(t, 100, time.Since(began).Seconds(), 10)
		after(time.Second)
		p.want(t, 2, 1000+events)
		require.NoError(t, stop())
	})
}
