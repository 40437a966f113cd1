package transfer

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/move/scope"
)

// FromServer returns a [Source] that reads from a server. The user needs permission to read $all.
func FromServer(s Server) Source { return &serverSource{Server: s} }

type serverSource struct {
	Server
	groupSource

	part span // of the last survey
}

func (f *serverSource) survey(ctx context.Context, p *plan) (err error) {
	if err = f.readHidden(ctx, p); err != nil {
		return err
	}
	if f.part, err = f.next(ctx, f.part); err != nil {
		return err
	}
	if !p.othersKnown {
		if p.checksLinks, err = f.checksLinks(ctx); err != nil {
			return err
		}
	}
	p.othersKnown, p.upTo = true, f.part.end
	err = f.scan(ctx, f.part, &p.Select, p.begin("reading the source"), func(r *eventstore.ResolvedEvent) error {
		name, isMetadata := streamOf(r.Event)
		if p.selects(name) {
			p.changed(name).add(p, r, isMetadata)
			return nil
		}
		if p.sawName(name); scope.KindOf(name).Fate == scope.OfGroups {
			return f.sawOfGroups(p, r)
		}
		p.others.add(r.Event)
		return nil
	})
	if err == nil {
		err = f.askAll(ctx, p)
	}
	if err != nil {
		return err
	}
	return f.surveyGroups(ctx, p)
}

// add records the next event of a stream or of its metadata in $all of the source.
func (s *stream) add(p *plan, r *eventstore.ResolvedEvent, isMetadata bool) {
	e := r.Event
	if !isMetadata && !isTombstone(e) {
		if p.saw(s, e); e.Number <= s.from.last {
			s.addRepeat(r)
			return
		}
	}
	if s.from.apply(e, isMetadata); s.from.soft || s.from.hard {
		s.deletedAt = r.Position
	}
}

func (f *serverSource) events(ctx context.Context, p *plan, yield func(*stream, *eventstore.Event) error) error {
	return f.scan(ctx, f.part, &p.Select, nil, func(r *eventstore.ResolvedEvent) error {
		name, isMetadata := streamOf(r.Event)
		switch s := p.byName[name]; {
		case s == nil || !s.inRound:
		case (s.from.soft || s.from.hard) && r.Position == s.deletedAt:
			return yield(s, nil)
		case !isMetadata && !isTombstone(r.Event) && s.has(r):
			return yield(s, r.Event)
		}
		return nil
	})
}
