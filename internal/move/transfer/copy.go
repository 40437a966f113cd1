package transfer

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
)

// copy writes what the sink lacks of the round, and reads it back.
func (p *plan) copy(ctx context.Context) error {
	if p.stopped() {
		return ErrIncomplete
	}
	step := p.begin("copying")
	var lacks bool
	had := make([]int64, len(p.round))
	for i, s := range p.round {
		had[i] = s.to.last
		if s.stored = max(s.to.last, s.first-1); s.err == nil {
			fillers, events := s.missing()
			lacks = lacks || events > 0 || s.deletes
			step.Total.Add(p.written(fillers) + events)
		}
	}
	err := p.To.store(ctx, p, func() error {
		if !lacks {
			return nil
		}
		return p.From.events(ctx, p, func(s *stream, e *eventstore.Event) error { return p.pass(ctx, s, e) })
	})
	if err != nil {
		return err
	}
	if err := p.To.verify(ctx, p); err != nil {
		return fmt.Errorf("verify the copy: %w", err)
	}
	for _, s := range p.round {
		p.verify(s)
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
func (p *plan) pass(ctx context.Context, s *stream, e *eventstore.Event) error {
	switch {
	case s.failed():
	case e == nil && s.deletes:
		s.deletes = false
		return p.To.remove(ctx, p, s)
	case e != nil && s.compares(e.Number) && e.Number == s.stored+1: // after a gap, no event of the stream is written
		s.stored, s.want = e.Number, s.want+p.hash(e)
		p.follow(&p.inSource, s, e.Number)
		return p.To.write(ctx, p, s, e)
	}
	return nil
}

// written returns how many of some fillers the sink writes. A file needs none.
func (p *plan) written(fillers int64) int64 {
	if _, isFile := p.To.(*fileSink); isFile {
		return 0
	}
	return fillers
}
