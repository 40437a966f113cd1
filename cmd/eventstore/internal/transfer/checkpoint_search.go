package transfer

import (
	"context"
	"maps"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// nameIndex numbers the keys of Handled.Streams for several handledSets, so that each name is in memory only once.
type nameIndex map[string]int

// handledSet is a Handled in 8 bytes for each stream, because a file can have one for each of many groups.
type handledSet struct {
	counts []int64 // for each name of the index, the number in Handled.Streams plus 1
	links  map[string]bool
}

func (s *handledSet) add(names nameIndex, h *Handled) {
	for name, last := range h.Streams {
		i, known := names[name]
		if !known {
			i = len(names)
			names[name] = i
		}
		if i >= len(s.counts) {
			s.counts = append(s.counts, make([]int64, i+1-len(s.counts))...)
		}
		s.counts[i] = max(s.counts[i], last+1)
	}
	if s.links == nil {
		s.links = make(map[string]bool)
	}
	maps.Copy(s.links, h.Links)
}

// last returns the number in Handled.Streams for the name with an index.
func (s *handledSet) last(index int) (number int64, known bool) {
	if index >= len(s.counts) || s.counts[index] == 0 {
		return 0, false
	}
	return s.counts[index] - 1, true
}

// search translates the checkpoints of readers whose handled events are known. It reads the target once for all of them.
type search struct {
	target     *cursor
	seen       *refTracker // the events that target has passed
	projection projectionWait
	names      nameIndex
	plan       *plan // nil outside of a run
	readers    []reader
}

// reader is the state of a search for one reader.
type reader struct {
	handled *handledSet
	result  Translation
	stopped bool // an unhandled event follows result.Checkpoint
	final   bool // such an event may be out of order, so no later one can move the checkpoint
}

func newSearch(to streamcopy.Server, selection *scope.Selection, stream string, names nameIndex) *search {
	return &search{
		target:     newCursor(to, stream, eventstore.Start),
		seen:       newRefTracker(selection),
		projection: projectionWait{target: to, stream: stream},
		names:      names,
	}
}

// newSearchFor returns a search for one reader, which has handled the events of all lists.
func newSearchFor(to streamcopy.Server, selection *scope.Selection, stream string, lists ...*Handled) *search {
	x := newSearch(to, selection, stream, make(nameIndex))
	set := new(handledSet)
	for _, h := range lists {
		set.add(x.names, h)
	}
	x.readers = []reader{{handled: set}}
	return x
}

// readNew reads the events that the target has got since the last call.
func (x *search) readNew(ctx context.Context) error {
	_, err := x.target.each(ctx, func(e *entry) bool {
		x.visit(e)
		return true
	})
	return err
}

// visit updates each reader for the next event of the target.
func (x *search) visit(e *entry) {
	ref := x.seen.refOf(e)
	x.seen.add(ref)
	matters := ref.matters()
	var inOrder, provesEarlier bool // see keepsOrderOf
	if p := x.plan; p != nil {
		matters = matters && !p.isLeftover(e, ref)
		inOrder = p.keepsOrderOf(x.target.stream) && p.sourceHas(ref.stream)
		provesEarlier = inOrder && p.copies(ref)
	}
	index, indexed := x.names[ref.handledName()]
	for i := range x.readers {
		r := &x.readers[i]
		last, known := r.handled.last(index)
		covered := indexed && known && ref.isCoveredBy(last)
		handled := covered || (ref.linkID != "" && r.handled.links[ref.linkID])
		switch {
		case matters && !handled:
			r.stopped = true
			r.final = r.final || !inOrder
		case !r.stopped, matters && provesEarlier && !r.final:
			r.result = Translation{Checkpoint: e.Checkpoint()}
			r.stopped = false
		case matters:
			r.result.Repeated++
		}
	}
}

// unseen returns the last event, delete and numbered link that a reader has handled of each stream, if the search has not seen it.
func (x *search) unseen(r *reader) (refs []eventRef) {
	for name, index := range x.names {
		last, known := r.handled.last(index)
		ref := handledRef(name, last)
		if known && !x.seen.has(ref) {
			refs = append(refs, ref)
		}
	}
	return refs
}

// missingEvents is unseen for the events of the streams that are not hard-deleted.
func (x *search) missingEvents(r *reader) []eventRef {
	return slices.DeleteFunc(x.unseen(r), func(ref eventRef) bool { return ref.kind != refEvent || ref.number >= hardDelete })
}

// missesOptional reports whether the target ends at the checkpoint of a reader, without an optional link that it has handled.
func (x *search) missesOptional(r reader) bool {
	if r.stopped {
		return false
	}
	for id := range r.handled.links {
		if !x.seen.Links[id] && x.seen.linksTo[id] == 0 {
			return true
		}
	}
	return slices.ContainsFunc(x.unseen(&r), eventRef.isOptional)
}

func (x *search) waitForOptional(ctx context.Context) error {
	missing := func() bool { return slices.ContainsFunc(x.readers, x.missesOptional) }
	return x.projection.forOptional(ctx, missing, x.readNew)
}

// keepsOrderOf reports whether a projection's stream has the same order on both sides, as far as the source has the streams
// of its links.
//
// The source's projection can have skipped links, or lost them to a truncation, while the target has them. With the same order,
// a handled link of a copied event proves that the reader is past all links before it.
func (p *plan) keepsOrderOf(stream string) bool {
	return !p.Unordered && !p.AcceptOrder && !p.InUse && stream != eventstore.AllStreams
}

// sourceHas reports whether the source has a stream, and it is selected.
func (p *plan) sourceHas(stream string) bool {
	s := p.ByName[stream]
	return s != nil && s.Known
}

// copies reports whether the ref names an event that the target has, or gets in this round.
func (p *plan) copies(ref eventRef) bool {
	if ref.kind != refEvent || !p.sourceHas(ref.stream) {
		return false
	}
	s := p.ByName[ref.stream]
	return s.Err == nil && s.First <= ref.number && ref.number <= s.From.Last
}

// isLeftover reports whether an event in $all of the target is from an earlier run, and a new copy would not have it. A scavenge
// may have removed it from the source, so that no checkpoint shows it as handled. A reader does not stop for it.
func (p *plan) isLeftover(e *entry, ref eventRef) bool {
	s := p.ByName[ref.stream]
	switch {
	case !e.All, !p.sourceHas(ref.stream), p.Moved(s), ref.isHardDelete():
		return false
	case s.From.Hard:
		return true
	case ref.kind == refDelete:
		return ref.number < softDeleteAfter(s.From.Last)
	}
	return ref.number < s.First
}
