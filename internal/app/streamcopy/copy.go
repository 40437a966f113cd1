package streamcopy

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// copy brings the target up to date with the changes found in the source, and reads the result back to verify it.
func (p *Plan) copy(ctx context.Context) error {
	if p.stopped() {
		return ErrIncomplete
	}

	step := p.Progress.Begin("copying")
	var lacks bool
	had := make([]int64, len(p.Round))
	for i, s := range p.Round {
		had[i] = s.To.Last
		s.Stored = max(s.To.Last, s.First-1)
		if s.Err == nil {
			fillers, events := s.missing()
			lacks = lacks || events > 0 || s.deletes
			step.Total.Add(p.fillersToWrite(fillers) + events)
		}
	}

	err := p.To.Store(ctx, p, func() error {
		if !lacks {
			return nil
		}
		return p.From.Events(ctx, p, func(s *Stream, e *eventstore.Event) error { return p.forward(ctx, s, e) })
	})
	if err != nil {
		return err
	}

	if err := p.To.Verify(ctx, p); err != nil {
		return fmt.Errorf("verify the copy: %w", err)
	}
	for _, s := range p.Round {
		p.VerifyStream(s)
	}
	if err := p.checkOrder(ctx, false, had); err != nil {
		return err
	}
	if p.stopped() {
		return ErrIncomplete
	}
	return nil
}

// forward appends a source event to the target, unless the target already has it. A nil event deletes the stream.
func (p *Plan) forward(ctx context.Context, s *Stream, e *eventstore.Event) error {
	switch {
	case s.failed():
	case e == nil && s.deletes:
		s.deletes = false
		return p.To.Remove(ctx, p, s)
	// Events must keep their numbers on the target, so write an event only if it is the next in its stream.
	case e != nil && s.compares(e.Number) && e.Number == s.Stored+1:
		s.Stored = e.Number
		s.want += p.Hash(e)
		p.hashOrder(&p.inSource, s, e.Number)
		return p.To.Write(ctx, p, s, e)
	}
	return nil
}

// fillersToWrite returns how many dummy events to write in place of deleted ones. A server needs them to keep the
// original event numbers, but an export file does not.
func (p *Plan) fillersToWrite(fillers int64) int64 {
	if p.toServer == nil {
		return 0
	}
	return fillers
}
