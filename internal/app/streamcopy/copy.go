package streamcopy

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// copy writes what the sink lacks of the round, and reads it back.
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
			step.Total.Add(p.written(fillers) + events)
		}
	}
	err := p.To.Store(ctx, p, func() error {
		if !lacks {
			return nil
		}
		return p.From.Events(ctx, p, func(s *Stream, e *eventstore.Event) error { return p.pass(ctx, s, e) })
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

// pass gives the sink an event or a delete of the source, if it is the next one that the sink lacks of its stream.
func (p *Plan) pass(ctx context.Context, s *Stream, e *eventstore.Event) error {
	switch {
	case s.failed():
	case e == nil && s.deletes:
		s.deletes = false
		return p.To.Remove(ctx, p, s)
	case e != nil && s.compares(e.Number) && e.Number == s.Stored+1: // after a gap, no event of the stream is written
		s.Stored, s.want = e.Number, s.want+p.Hash(e)
		p.follow(&p.inSource, s, e.Number)
		return p.To.Write(ctx, p, s, e)
	}
	return nil
}

// written returns how many of some fillers the sink writes. A file needs none.
func (p *Plan) written(fillers int64) int64 {
	if p.toServer == nil {
		return 0
	}
	return fillers
}
