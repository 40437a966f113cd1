package transfer

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

func (t *serverSink) inspect(ctx context.Context, p *plan) error {
	if err := t.readOn(ctx, p, "reading the target"); err != nil {
		return err
	}
	return t.readTarget(ctx, p)
}

func (t *serverSink) verify(ctx context.Context, p *plan) error { return t.readOn(ctx, p, "verifying") }

// readOn reads what was written to the server since the last call.
func (t *serverSink) readOn(ctx context.Context, p *plan, name string) error {
	if len(p.round) == 0 {
		return nil
	}
	step := p.begin(name)
	if !p.blind {
		part, err := t.next(ctx, t.part)
		p.blind = transport.IsDeniedByNode(err)
		if !p.blind {
			t.part = part
			if err != nil {
				return err
			}
			return t.scan(ctx, part, &p.Select, step, func(r *eventstore.ResolvedEvent) error {
				if name, isMetadata := streamOf(r.Event); p.selects(name) {
					s := p.entry(name)
					if !s.known {
						p.note(noteOthers, name)
					}
					p.found(s, r.Event, isMetadata)
				}
				return nil
			})
		}
	}
	step.Total.Store(int64(len(p.round)))
	return each(ctx, p.round, func(ctx context.Context, s *stream) error {
		defer step.Done.Add(1)
		err := t.readStream(ctx, p, s)
		if errors.Is(err, eventstore.ErrAccessDenied) {
			s.fail("%w; connect to the target as an admin", err)
			return nil
		}
		return err
	})
}

// readStream is readOn for one stream, without $all. It cannot see events that the metadata hide.
func (t *serverSink) readStream(ctx context.Context, p *plan, s *stream) error {
	page, err := t.page(ctx, s.name, eventstore.End, 1, eventstore.Backward())
	if s.to.hard = errors.Is(err, eventstore.ErrStreamDeleted); err != nil {
		if s.to.hard {
			return nil
		}
		return err
	}
	if page.Last > s.to.last {
		err = t.read(ctx, s.name, eventstore.At(s.to.last+1), func(e *eventstore.ResolvedEvent) error {
			p.found(s, e.Event, false)
			return nil
		})
	}
	if page.Last > s.to.last {
		if s.to.last, s.to.lastID = page.Last, uuid.Nil; page.Last < s.first {
			s.to.filler = page.Last // or another event that both sides have deleted
		} else if p.InUse && s.got == 0 {
			s.start = page.Last + 1
		}
	}
	if err != nil {
		return err
	}
	err = t.readMetadata(ctx, s.name, &s.to)
	if transport.IsDeniedByNode(err) && len(s.from.metadata) == 0 {
		return nil // there are none to copy
	}
	return err
}

func (t *serverSink) readMetadata(ctx context.Context, name string, to *state) error {
	last, err := t.last(ctx, streammeta.Prefix+name)
	if last.Event != nil {
		to.soft = false // the last event is the truth
		to.apply(last.Event, true)
	}
	return err
}
