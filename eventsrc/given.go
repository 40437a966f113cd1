package eventsrc

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// Given supports package eventsrctest. It returns the events that [View.UpdateState] would store if past were the only
// events of the key. Both the past and the new events are encoded, stored in memory and decoded again, so the view's
// own storage is not used.
func (v *View[E, A]) Given(ctx context.Context, key string, past []E, decide func(State[A]) ([]E, error)) ([]E, error) {
	stream := NewStream(Memory(), v.stream.category, v.stream.events)
	cfg := v.cfg
	cfg.Snapshots = nil
	before, err := stream.Save(ctx, v.streamKey(key), stream.Insert(past...))
	if err != nil {
		return nil, fmt.Errorf("store the past events: %w", err)
	}
	if _, err := NewView(stream, cfg).UpdateState(ctx, key, decide); err != nil {
		return nil, err
	}
	var stored []E
	for e, err := range stream.Events(ctx, v.streamKey(key), eventstore.At(before.Sequence+1)) {
		if err != nil {
			return nil, err
		}
		stored = append(stored, e.Value)
	}
	return stored, nil
}
