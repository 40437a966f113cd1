package transfer

import (
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const differs = "an event differs between the source and the target, so the target has unrelated events or an application writes to both; " +
	"run eventstore verify to find the event"

// moved reports whether the sink has all events of a stream, and may have changed the stream since.
func (p *plan) moved(s *stream) bool {
	return p.InUse && s.to.last >= max(s.from.last, 0) && s.to.last != s.to.filler
}

// deletes reports whether the sink lacks the delete of a stream.
func (p *plan) deletes(s *stream) bool {
	from, to := &s.from, &s.to
	switch {
	case s.err != nil, to.hard, p.moved(s):
		return false
	case from.soft && to.soft:
		return to.last != from.last || !sameRules(from.metadata, to.metadata)
	}
	return from.soft || from.hard
}

// check decides whether the copy of a stream can continue with what the sink has.
func (p *plan) check(s *stream) {
	from, to := &s.from, &s.to
	s.truncation = p.truncation(s)
	known := to.last <= s.agreed || s.same || to.last == to.filler || to.first() > to.last
	switch {
	case to.hard && (from.hard || p.moved(s)):
		s.want = s.got
	case to.hard:
		s.fail("the stream is hard-deleted on the target")
	case !from.hard && !p.moved(s) && to.filler >= s.first:
		s.fail("events that were deleted when the stream was copied are readable again in the source, but the target has fillers in their place")
	case s.want != s.got:
		s.fail(differs)
	case p.moved(s):
	case to.last > from.last && !from.hard:
		s.fail("the target has additional events: the last event number is %d on the target and %d in the source", to.last, from.last)
	case !known:
		s.fail("event %d is deleted in the source, so the target's events cannot be compared; if they come from an earlier copy, "+
			"soft-delete the stream on the target", to.last)
	case from.hard, to.copied:
	case (!p.InUse || to.soft) && to.first() > s.first && to.last >= s.first:
		s.fail("event %d is deleted on the target, and the copy would make it readable again; delete it in the source too", s.first)
	case !p.InUse && !sameRules(to.metadata, nil) && !sameRules(to.metadata, from.metadata):
		s.fail("the copy would overwrite the stream's metadata on the target; set the same metadata on both sides, or remove it from the target")
	}
	p.checkErasure(s)
	if s.err == nil {
		p.noteDifferences(s)
	}
}

// checkErasure fails for a key of package typed that one side has erased, and that stays readable on the other. A run
// never changes the source, nor a stream that has moved.
func (p *plan) checkErasure(s *stream) {
	from, to := &s.from, &s.to
	switch {
	case !from.isKey && !to.isKey:
	case p.moved(s) && s.first <= from.last && (to.hard || to.first() > s.first || to.erased > from.erased):
		s.fail("a key that was erased on the target is still readable in the source; erase it in the source too")
	case p.moved(s) && !to.hard && to.first() < s.first:
		s.fail("a key that was erased in the source is still readable on the target; erase it on the target too")
	case !to.hard && to.first() < min(s.first, to.last+1):
		p.note(noteErased, s.name)
	}
}

func (p *plan) noteDifferences(s *stream) {
	from, to := &s.from, &s.to
	if p.moved(s) && s.first <= from.last && to.first() > s.first {
		p.note(noteRemoved, s.name)
	}
	if from.hard && !p.moved(s) {
		return
	}
	if from.ignored {
		p.noteEach(noteIgnored, s.name)
	}
	if rulesOf(from.metadata).MaxAge > 0 {
		p.note(noteMaxAge, s.name)
	}
	if p.InUse && !to.hard && to.last >= 0 {
		if p.moved(s) && to.first() < s.first || !sameRules(p.metadataFor(s, to), from.metadata) {
			p.note(noteKept, s.name)
		}
	}
}

// verify compares a stream that is written with the source.
func (p *plan) verify(s *stream) {
	from, to := &s.from, &s.to
	switch {
	case s.err != nil, to.hard && (from.hard || p.moved(s)), from.hard && p.moved(s):
	case s.stored < from.last:
		s.fail("event %d was removed from the source during the copy; rerun the command", s.stored+1)
	case from.hard != to.hard:
		s.fail("the stream is hard-deleted on only one side")
	case to.last < from.last, to.last > from.last && !p.InUse:
		s.fail("the last event number is %d in the copy but %d in the source", to.last, from.last)
	case s.want != s.got:
		s.fail(differs)
	case p.InUse: // programs may have changed the rest
	case from.soft != to.soft:
		s.fail("the stream is soft-deleted on only one side")
	case from.soft && sameRules(from.metadata, to.metadata):
	case !streammeta.Same(p.metadataFor(s, to), to.metadata):
		s.fail("the stream's metadata differs between the copy and the source")
	}
}
