package transfer

import (
	"context"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
)

// compare finds the streams of the round whose events in the sink are not the first events of the source.
func (p *plan) compare(ctx context.Context) error {
	if slices.ContainsFunc(p.round, func(s *stream) bool { return s.to.last > s.agreed }) {
		step := p.begin("comparing")
		for _, s := range p.round {
			step.Total.Add(max(s.from.last+1-s.start, 0))
		}
		err := p.From.events(ctx, p, func(e *eventstore.Event) error {
			s := p.byName[e.Stream]
			if s == nil || !s.inRound {
				return nil
			}
			step.Events.Add(1)
			if s.compares(e.Number) {
				if step.Done.Add(1); e.Number <= s.to.last {
					s.want += p.hash(e)
				}
			}
			s.compareLast(e.Number, e.ID)
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, s := range p.round {
		if s.from.last >= 0 && s.from.lastID != uuid.Nil { // a file has this id also if it does not have the event
			s.compareLast(s.from.last, s.from.lastID)
		}
		p.check(s)
	}
	return nil
}

const differs = "an event differs in both storages: the target has other events, or a program writes to both"

// compareLast compares an event of the source with the last one of the sink, if they have the same number. So a stream
// is recognized also by an event that is deleted.
func (s *stream) compareLast(number int64, id uuid.UUID) {
	if number != s.to.last || number == s.to.filler || s.to.lastID == uuid.Nil {
		return
	}
	if s.same = id == s.to.lastID; !s.same {
		s.fail(differs)
	}
}

// moved reports whether the sink has all events of a stream, and may have changed the stream since.
func (p *plan) moved(s *stream) bool {
	return p.InUse && s.to.last >= max(s.from.last, 0) && s.to.last != s.to.filler
}

// check decides whether the copy of a stream can continue with what the sink has.
func (p *plan) check(s *stream) {
	from, to := &s.from, &s.to
	known := to.last <= s.agreed || s.same || to.last == to.filler || to.first() > to.last
	_, valid := rulesOf(from.metadata)
	switch {
	case to.hard && (from.hard || p.moved(s)):
		s.want = s.got
	case to.hard:
		s.fail("the target has deleted this stream for ever")
	case !from.hard && !p.moved(s) && to.filler >= s.first:
		s.fail("the source shows events again that were deleted when the stream was copied: the target has fillers for them")
	case s.want != s.got:
		s.fail(differs)
	case p.moved(s):
	case to.last > from.last && !from.hard:
		s.fail("the target has other events: its last one is %d, and that of the source is %d", to.last, from.last)
	case !known:
		s.fail("the source has deleted the event %d, so the events of the target cannot be compared: "+
			"if they are from an earlier copy, soft-delete the stream on the target", to.last)
	case from.hard, to.copied:
	case (!p.InUse || to.soft) && to.first() > s.first && to.last >= s.first:
		s.fail("the target has deleted the event %d, and the copy would show it again: delete it in the source too", s.first)
	case !p.InUse && len(keysOf(truncatedBefore(to.metadata, 0))) > 0 && !sameRules(to.metadata, from.metadata):
		s.fail("the target has its own metadata, which the copy would replace: give both sides the same, or remove them on the target")
	}
	if !valid && s.first > 0 && !from.hard && !p.moved(s) {
		s.fail("its metadata are not valid, so they cannot hide its deleted events: correct them in the source")
	}
	if s.err != nil || from.hard && !p.moved(s) {
		return
	}
	if m, _ := rulesOf(from.metadata); m.MaxAge > 0 {
		p.note(noteMaxAge, s.name)
	}
	if p.InUse && !to.hard && to.last >= 0 {
		if p.moved(s) && to.first() < s.first || !sameRules(p.metadataFor(s, to), from.metadata) {
			p.note(noteKept, s.name)
		}
	}
}

// metadataFor returns the metadata that the sink needs before it gets fillers and events. to is its present state.
func (p *plan) metadataFor(s *stream, to *state) []byte {
	metadata := s.from.metadata
	m, _ := rulesOf(metadata)
	if s.from.soft || m.TruncateBefore < s.first {
		metadata = truncatedBefore(metadata, s.first)
	}
	switch {
	case !p.InUse, to.soft && !p.moved(s), to.last < 0 && to.version == eventstore.NoStream:
		return metadata
	case to.last >= 0 && to.version != eventstore.NoStream:
		metadata = to.metadata // a key that it lacks was removed on purpose
	default:
		metadata = merged(to.metadata, truncatedBefore(metadata, 0))
	}
	if own, _ := rulesOf(metadata); !p.moved(s) && own.TruncateBefore < s.first {
		return truncatedBefore(metadata, s.first)
	}
	return metadata
}

// deletedMetadata returns the metadata of a soft-deleted stream, or nil if they say nothing else.
func deletedMetadata(metadata []byte) []byte {
	if len(keysOf(metadata)) <= 1 {
		return nil
	}
	return truncatedBefore(metadata, math.MaxInt64)
}

// verify compares a stream that is written with the source.
func (p *plan) verify(s *stream) {
	from, to := &s.from, &s.to
	switch {
	case s.err != nil, to.hard && (from.hard || p.moved(s)), from.hard && p.moved(s):
	case s.stored < from.last:
		s.fail("the source has removed the event %d during the copy: repeat the command", s.stored+1)
	case from.hard != to.hard:
		s.fail("it is deleted for ever on one side only")
	case to.last < from.last, to.last > from.last && !p.InUse:
		s.fail("the last event of the copy is %d, but that of the source is %d", to.last, from.last)
	case s.want != s.got:
		s.fail(differs)
	case p.InUse: // programs may have changed the rest
	case from.soft != to.soft && from.last >= 0:
		s.fail("it is deleted on one side only")
	case from.soft && sameMetadata(deletedMetadata(from.metadata), deletedMetadata(to.metadata)):
	case !sameMetadata(p.metadataFor(s, to), to.metadata):
		s.fail("the copy has other metadata than the source")
	}
}
