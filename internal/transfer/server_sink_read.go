package transfer

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sort"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

func (t *serverSink) inspect(ctx context.Context, p *plan) error {
	if err := t.readOn(ctx, p, "reading the target"); err != nil {
		return err
	}
	t.checkGroups(p)
	return t.checkSizes(ctx, p)
}

func (t *serverSink) verify(ctx context.Context, p *plan) error { return t.readOn(ctx, p, "verifying") }

// readOn reads what was written to the server since the last call.
func (t *serverSink) readOn(ctx context.Context, p *plan, name string) error {
	if len(p.round) == 0 {
		return nil
	}
	step := p.begin(name)
	if !t.denied {
		part, err := t.next(ctx, t.part)
		if t.denied = errors.Is(err, eventstore.ErrAccessDenied); !t.denied {
			if t.part = part; err != nil {
				return err
			}
			return t.scan(ctx, part, &p.Select, step, func(r *eventstore.ResolvedEvent) error {
				if name, isMetadata := streamOf(r.Event); p.selects(name) {
					s := p.entry(name)
					if !s.inRound && !s.prepared {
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
		return p.tolerate(s, t.readStream(ctx, p, s))
	})
}

// found records an event of the sink.
func (p *plan) found(s *stream, e *eventstore.Event, isMetadata bool) {
	if !isMetadata && s.compares(e.Number) {
		if p.InUse && s.to.last < 0 { // programs may have removed the events before it
			s.start = e.Number
		}
		s.got += p.hash(e)
	} else if !isMetadata && p.InUse && s.to.last < 0 && e.Number > s.from.last {
		s.start = s.from.last + 1
	}
	s.to.apply(e, isMetadata)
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
	if err = t.readMetadata(ctx, s.name, &s.to); errors.Is(err, eventstore.ErrAccessDenied) && len(s.from.metadata) == 0 {
		return nil // there are none to copy
	}
	return err
}

func (t *serverSink) readMetadata(ctx context.Context, name string, to *state) error {
	last, err := t.last(ctx, metadataPrefix+name)
	if last.Event != nil {
		to.soft = false // the last event is the truth
		to.apply(last.Event, true)
	}
	return err
}

// checkSizes finds the streams with an event that is too large for the server. Servers do not tell their limit. So it
// sends events of these sizes with an expected version that is wrong: the server checks the size first, and stores nothing.
func (t *serverSink) checkSizes(ctx context.Context, p *plan) error {
	var large []*stream
	for _, s := range p.round {
		if _, events := s.missing(); events > 0 && s.largest.total() > appendSize {
			large = append(large, s)
		}
	}
	for _, s := range large { // the largest event may be one that is not copied
		s.largest = size{}
	}
	if len(large) == 0 {
		return nil
	}
	err := p.From.events(ctx, p, func(e *eventstore.Event) error {
		if s := p.byName[e.Stream]; s != nil && s.compares(e.Number) && e.Number > s.to.last && sizeOf(e).total() > s.largest.total() {
			s.largest = sizeOf(e)
		}
		return nil
	})
	slices.SortFunc(large, func(a, b *stream) int { return cmp.Compare(a.largest.total(), b.largest.total()) })
	fit := sort.Search(len(large), func(i int) bool {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		s := large[i]
		probe := eventstore.EventData{Type: "x", Data: make([]byte, s.largest.data), Metadata: make([]byte, max(s.largest.rest-1, 0))}
		_, refusal := t.Client.AppendOne(ctx, s.name, math.MaxInt32-1, probe, t.calls())
		return errors.Is(refusal, eventstore.ErrTooLarge)
	})
	for _, s := range large[fit:] {
		s.fail("%w: the target does not accept one of its events, which has %d bytes: raise its MaxAppendSize, or write to it over TCP",
			eventstore.ErrTooLarge, s.largest.total())
	}
	return err
}
