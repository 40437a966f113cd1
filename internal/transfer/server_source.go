package transfer

import (
	"context"
	"errors"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/groupconfig"
)

// FromServer returns a source that reads $all of a server. The user needs the right to do so.
func FromServer(s Server) Source {
	return &serverSource{Server: s, lists: make(map[string][]*group), checkpoints: make(map[string]string)}
}

type serverSource struct {
	Server
	part         span                // of the last survey
	lists        map[string][]*group // the groups in each stream that stores groups
	checkpoints  map[string]string   // the last one in each stream with checkpoints of a group
	transactions bool                // the log has events of transactions
}

func (f *serverSource) survey(ctx context.Context, p *plan) (err error) {
	if f.part, err = f.next(ctx, f.part); err != nil {
		return err
	}
	err = f.scan(ctx, f.part, &p.Select, p.begin("reading the source"), func(r *eventstore.ResolvedEvent) error {
		e := r.Event
		name, isMetadata := streamOf(e)
		if !p.selects(name) {
			return f.leaveOut(p, r)
		}
		s := p.changed(name)
		f.transactions = f.transactions || r.Position.Commit != r.Position.Prepare
		if !isMetadata && !isTombstone(e) {
			if e.Number <= s.from.last {
				s.fail("$all of the source has the event %d after the event %d", e.Number, s.from.last)
			}
			p.saw(s, e)
		}
		s.from.apply(e, isMetadata)
		return nil
	})
	if err != nil {
		return err
	}
	p.groups = append(append([]*group{}, f.lists[groupconfig.Stream]...), f.lists[groupconfig.StreamOfAll]...)
	return each(ctx, p.round, func(ctx context.Context, s *stream) error {
		err := f.findFirst(ctx, s)
		if errors.Is(err, eventstore.ErrAccessDenied) {
			s.fail("%w", err)
			return nil
		}
		return err
	})
}

// leaveOut handles an event of a stream that is not copied.
func (f *serverSource) leaveOut(p *plan, r *eventstore.ResolvedEvent) error {
	switch name := r.Event.Stream; {
	case name == groupconfig.Stream, name == groupconfig.StreamOfAll:
		if p.Groups {
			return f.listGroups(p, r)
		}
	case strings.HasPrefix(strings.TrimPrefix(name, metadataPrefix), groupPrefix) && strings.HasSuffix(name, groupconfig.CheckpointSuffix):
		f.noteCheckpoint(r.Event)
	case name == settingsStream, name == metadataPrefix+eventstore.AllStreams:
		p.note(noteSettings, name)
	case strings.HasPrefix(name, "$user-") && name != "$user-admin" && name != "$user-ops":
		p.note(noteUsers, strings.TrimPrefix(name, "$user-"))
	case r.Event.Type == "$ProjectionUpdated" && !strings.HasPrefix(name, "$projections-$"):
		p.note(noteProjections, strings.TrimPrefix(name, "$projections-"))
	}
	return nil
}

// findFirst sets the first event of a stream that can be read. Only the server knows which events have expired, and
// what it makes of metadata that are not valid.
func (f *serverSource) findFirst(ctx context.Context, s *stream) error {
	s.first = s.from.first()
	if m, valid := rulesOf(s.from.metadata); s.first <= s.from.last && (m.MaxAge > 0 || !valid) {
		from := eventstore.At(s.first)
		s.first = s.from.last + 1
		err := f.read(ctx, s.name, from, func(e *eventstore.ResolvedEvent) error {
			s.first = min(s.first, e.Event.Number)
			return errEnough
		})
		if err != nil && !errors.Is(err, eventstore.ErrStreamDeleted) {
			return err
		}
	}
	if s.first < s.from.run {
		s.fail("$all of the source lacks the event %d, but has events before it", s.from.run-1)
	}
	return f.checkEnd(ctx, s)
}

// checkEnd looks for an event that is older than the end of the survey, but was not in $all. Some servers leave out events
// of transactions. See docs/maintainers/protocol.md, "Faults that lose events".
func (f *serverSource) checkEnd(ctx context.Context, s *stream) error {
	if !f.transactions || s.from.hard {
		return nil
	}
	page, err := f.page(ctx, s.name, eventstore.At(s.from.last+1), 1)
	if len(page.Events) > 0 && page.Events[0].Event.Created.Before(f.part.time) {
		s.fail("$all of the source lacks the event %d: if that is so in the next run too, update the server", page.Events[0].Event.Number)
	}
	if errors.Is(err, eventstore.ErrStreamDeleted) {
		return nil
	}
	return err
}

func (f *serverSource) events(ctx context.Context, p *plan, yield func(*eventstore.Event) error) error {
	return f.scan(ctx, f.part, &p.Select, nil, func(r *eventstore.ResolvedEvent) error { return yield(r.Event) })
}
