package eventsrc

import (
	"cmp"
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

// Given supports package eventsrctest. It returns the events that [View.UpdateState] would store if past were the only
// events of the key. Both the past and the new events are encoded, stored in memory and decoded again, so the view's
// own storage is not used. It checks every call of Evolve, and returns an error if one has changed its argument.
func (v *View[E, A]) Given(ctx context.Context, key string, past []E, decide func(State[A]) ([]E, error)) ([]E, error) {
	stream := NewStream(Memory(), v.stream.category, v.stream.events)
	cfg := v.cfg
	cfg.Snapshots = nil
	before, err := stream.Save(ctx, v.streamKey(key), stream.Insert(past...))
	if err != nil {
		return nil, fmt.Errorf("store the past events: %w", err)
	}
	view := NewView(stream, cfg)
	view.cache.Purity = engine.NewPurity[A](view.evolveName(), true, func(error) {})
	_, err = view.UpdateState(ctx, key, decide)
	err = cmp.Or(view.cache.Purity.Err(), err)
	if err != nil {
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
