package eventcopy_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/eventcopy"
)

// A clone does not change when the original changes, or when another clone is appended to.
func TestClonesAreIndependent(t *testing.T) {
	event := func(n int) eventstore.ResolvedEvent {
		record := func(size int) *eventstore.Event {
			return &eventstore.Event{Number: int64(n), Data: bytes.Repeat([]byte{byte(n)}, size)}
		}
		switch n % 4 {
		case 0:
			return eventstore.ResolvedEvent{Event: record(n * n * 10)}
		case 1:
			return eventstore.ResolvedEvent{Event: record(n), Link: record(5)}
		case 2:
			return eventstore.ResolvedEvent{Link: record(0)}
		}
		return eventstore.ResolvedEvent{Event: &eventstore.Event{Metadata: []byte{byte(n)}}}
	}
	var c eventcopy.Cloner
	clones := make([]eventstore.ResolvedEvent, 100)
	for n := range clones {
		clones[n] = event(n)
		original := clones[n].Original()
		c.Clone(&clones[n], (len(clones)-1-n)%40)
		clear(original.Data)
		clear(original.Metadata)
		*original = eventstore.Event{}
	}
	require.Zero(t, c, "nothing is kept after the last event")
	for _, e := range clones {
		_, _ = append(e.Original().Data, 0xFF), append(e.Original().Metadata, 0xFF)
	}
	for n, e := range clones {
		require.Equal(t, event(n), e)
	}
}

func TestAllocClones(t *testing.T) {
	var c eventcopy.Cloner
	record := &eventstore.Event{Data: make([]byte, 256)}
	for events, want := range map[int]float64{1: 2, 30: 2, 300: 12} {
		require.InDelta(t, want, testing.AllocsPerRun(10, func() {
			for n := range events {
				c.Clone(&eventstore.ResolvedEvent{Event: record}, events-1-n)
			}
		}), 0.5, "%d events", events)
	}
}
