package streamcopy

import (
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

const eventDiffers = "an event differs between the source and the target, " +
	"so the target has unrelated events or an application writes to both; " +
	"run eventstore verify to find the event"

// Moved reports whether the sink has all events of a stream, and may have changed the stream since.
func (p *Plan) Moved(s *Stream) bool {
	return p.InUse && s.To.Last >= max(s.From.Last, 0) && s.To.Last != s.To.filler
}

// deletes reports whether we need to delete a stream on the target, because it was deleted in the source.
func (p *Plan) deletes(s *Stream) bool {
	from, to := &s.From, &s.To
	switch {
	case s.Err != nil || to.Hard || p.Moved(s):
		return false
	case from.Soft && to.Soft:
		return to.Last != from.Last || !SameRules(from.Metadata, to.Metadata)
	}
	return from.Soft || from.Hard
}

// check marks a stream as impossible to copy if its events or metadata on the target conflict with the source.
func (p *Plan) check(s *Stream) {
	from, to := &s.From, &s.To
	s.truncation = p.truncation(s)

	known := to.Last <= s.verifiedUpTo || s.sameLastID || to.Last == to.filler || to.first() > to.Last
	switch {
	case to.Hard && (from.Hard || p.Moved(s)):
		s.want = s.Got
	case to.Hard:
		s.fail("the stream is hard-deleted on the target")
	case !from.Hard && !p.Moved(s) && to.filler >= s.First:
		s.fail("events that were deleted when the stream was copied are readable again in the source, " +
			"but the target has fillers in their place")
	case s.want != s.Got:
		s.fail(eventDiffers)
	case p.Moved(s):
	case to.Last > from.Last && !from.Hard:
		s.fail("the target has additional events: the last event number is %d on the target and %d in the source", to.Last, from.Last)
	case !known:
		s.fail("event %d is deleted in the source, so the target's events cannot be compared; if they come from an earlier copy, "+
			"soft-delete the stream on the target", to.Last)
	case from.Hard || to.Copied:
	case (!p.InUse || to.Soft) && to.first() > s.First && to.Last >= s.First:
		s.fail("event %d is deleted on the target, and the copy would make it readable again; delete it in the source too", s.First)
	case !p.InUse && !SameRules(to.Metadata, nil) && !SameRules(to.Metadata, from.Metadata):
		s.fail("the copy would overwrite the stream's metadata on the target; " +
			"set the same metadata on both sides, or remove it from the target")
	}

	p.checkErasure(s)
	if s.Err == nil {
		p.noteDifferences(s)
	}
}

// checkErasure looks for an encryption key that was erased on one server but survives on the other, leaving personal
// data readable. That fails a stream that is fully copied and in use on the target. Otherwise we at most warn.
func (p *Plan) checkErasure(s *Stream) {
	from, to := &s.From, &s.To
	switch {
	case !from.IsKey && !to.IsKey:
	case p.Moved(s) && s.First <= from.Last && (to.Hard || to.first() > s.First || to.erased > from.erased):
		// We never modify the source, so ask the user to erase the key there.
		s.fail("a key that was erased on the target is still readable in the source; erase it in the source too")
	case p.Moved(s) && !to.Hard && to.first() < s.First:
		// Applications may already be using this stream on the target, so we must not delete from it. Ask the user to
		// erase the key.
		s.fail("a key that was erased in the source is still readable on the target; erase it on the target too")
	case !to.Hard && to.first() < min(s.First, to.Last+1):
		p.Note(noteErased, s.Name)
	}
}

// noteDifferences tells the user how the copy of a stream will differ from the original.
func (p *Plan) noteDifferences(s *Stream) {
	from, to := &s.From, &s.To
	if p.Moved(s) && s.First <= from.Last && to.first() > s.First {
		p.Note(noteRemoved, s.Name)
	}
	if from.Hard && !p.Moved(s) {
		return
	}

	if from.Ignored {
		p.NoteEach(noteIgnored, s.Name)
	}
	if RulesOf(from.Metadata).MaxAge > 0 {
		p.Note(noteMaxAge, s.Name)
	}
	if p.InUse && !to.Hard && to.Last >= 0 {
		keepsDeletedEvents := p.Moved(s) && to.first() < s.First
		if keepsDeletedEvents || !SameRules(p.MetadataFor(s, to), from.Metadata) {
			p.Note(noteKept, s.Name)
		}
	}
}

// VerifyStream compares a stream that is written with the source.
func (p *Plan) VerifyStream(s *Stream) {
	from, to := &s.From, &s.To
	hasExtraEvents := to.Last > from.Last && !p.InUse
	switch {
	case s.Err != nil:
	case to.Hard && (from.Hard || p.Moved(s)):
	case from.Hard && p.Moved(s):
		// The stream was deleted in the source after we copied it. That is fine: applications may still use the copy.
	case s.Stored < from.Last:
		s.fail("event %d was removed from the source during the copy; rerun the command", s.Stored+1)
	case from.Hard != to.Hard:
		s.fail("the stream is hard-deleted on only one side")
	case to.Last < from.Last || hasExtraEvents:
		s.fail("the last event number is %d in the copy but %d in the source", to.Last, from.Last)
	case s.want != s.Got:
		s.fail(eventDiffers)
	// Stop checking if applications use the target. They may have deleted the stream or edited its metadata.
	case p.InUse:
	case from.Soft != to.Soft:
		s.fail("the stream is soft-deleted on only one side")
	case from.Soft && SameRules(from.Metadata, to.Metadata):
	case !streammeta.Same(p.MetadataFor(s, to), to.Metadata):
		s.fail("the stream's metadata differs between the copy and the source")
	}
}
