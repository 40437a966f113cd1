package streamcopy

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// FromServer returns a [Source] that reads from a server. The user needs permission to read $all.
func FromServer(s Server) *ServerSource { return &ServerSource{Server: s} }

// ServerSource is a server as a [Source].
type ServerSource struct {
	Server

	// SawOfGroups, if not nil, receives the events of the streams that belong to groups while the source is scanned.
	SawOfGroups func(*eventstore.ResolvedEvent) error

	part logRange // the section of the source server's event log that is being copied now
}

// FindChanges implements [Source].
func (f *ServerSource) FindChanges(ctx context.Context, p *Plan) (err error) {
	f.part, err = f.nextRange(ctx, f.part)
	if err != nil {
		return err
	}
	if !p.OthersKnown {
		p.ChecksLinks, err = f.checksLinks(ctx)
		if err != nil {
			return err
		}
	}

	p.OthersKnown = true
	p.UpTo = f.part.end
	err = f.scan(ctx, f.part, &p.Select, p.Progress.Begin("reading the source"), func(r *eventstore.ResolvedEvent) error {
		name, isMetadata := StreamOf(r.Event)
		if p.Selects(name) {
			p.Changed(name).add(p, r, isMetadata)
			return nil
		}

		p.SawName(name)
		if scope.KindOf(name).Treatment != scope.OfGroups {
			p.Others.add(r.Event)
		} else if f.SawOfGroups != nil {
			return f.SawOfGroups(r)
		}
		return nil
	})
	if err != nil {
		return err
	}

	return f.readAllBounds(ctx, p)
}

// add applies one record from the source server's log to what we know about the stream.
func (s *Stream) add(p *Plan, r *eventstore.ResolvedEvent, isMetadata bool) {
	e := r.Event
	if !isMetadata && !IsTombstone(e) {
		p.Saw(s, e)
		if e.Number <= s.From.Last {
			s.addRepeat(r)
			return
		}
	}

	s.From.Apply(e, isMetadata)
	if s.From.Soft || s.From.Hard {
		s.deletedAt = r.Position
	}
}

// Events implements [Source].
func (f *ServerSource) Events(ctx context.Context, p *Plan, yield func(*Stream, *eventstore.Event) error) error {
	return f.scan(ctx, f.part, &p.Select, nil, func(r *eventstore.ResolvedEvent) error {
		name, isMetadata := StreamOf(r.Event)
		switch s := p.ByName[name]; {
		case s == nil || !s.InRound:
		case (s.From.Soft || s.From.Hard) && r.Position == s.deletedAt:
			return yield(s, nil)
		case !isMetadata && !IsTombstone(r.Event) && s.has(r):
			return yield(s, r.Event)
		}
		return nil
	})
}
