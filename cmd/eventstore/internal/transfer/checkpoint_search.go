package transfer

import (
	"context"
	"maps"
	"slices"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
)

// nameIndex assigns an index to each stream name. Many handledSets share it, so that each name is stored only once.
type nameIndex map[string]int

// handledSet records which events a reader has handled, in only 8 bytes per stream. It is compact because an export
// file can contain many groups, and each needs its own set.
type handledSet struct {
	counts []int64 // the last handled number plus 1 (0 for none), at each stream's index in the nameIndex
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

// last returns the last handled number of the stream with the given index, if the set has that stream.
func (s *handledSet) last(index int) (number int64, known bool) {
	if index >= len(s.counts) || s.counts[index] == 0 {
		return 0, false
	}
	return s.counts[index] - 1, true
}

// search translates checkpoints for readers whose handled events are known. One pass over the target serves them all.
type search struct {
	target     *cursor
	seen       *refTracker // the events read from the target so far
	projection projectionWait
	names      nameIndex
	plan       *plan // nil unless the search is part of a copy or an import
	readers    []reader
}

// reader is the state of a search for one reader.
type reader struct {
	handled *handledSet
	result  Translation
	stopped bool // the search has found an unhandled event after result.Checkpoint
	frozen  bool // an unhandled event may be out of order, so the checkpoint must not advance any more
}

func newSearch(to streamcopy.Server, selection *scope.Selection, stream string, names nameIndex) *search {
	return &search{
		target:     newCursor(to, stream, eventstore.Start),
		seen:       newRefTracker(selection),
		projection: projectionWait{target: to, stream: stream},
		names:      names,
	}
}

// newSearchFor returns a search for a single reader. An event counts as handled if any of the lists has it.
func newSearchFor(to streamcopy.Server, selection *scope.Selection, stream string, lists ...*Handled) *search {
	x := newSearch(to, selection, stream, make(nameIndex))
	set := new(handledSet)
	for _, h := range lists {
		set.add(x.names, h)
	}
	x.readers = []reader{{handled: set}}
	return x
}

// readNew processes the events that were added to the target since the last call.
func (x *search) readNew(ctx context.Context) error {
	_, err := x.target.each(ctx, func(e *entry) bool {
		x.visit(e)
		return true
	})
	return err
}

// visit updates each reader's translated checkpoint with the next event of the target.
func (x *search) visit(e *entry) {
	ref := x.seen.refOf(e)
	x.seen.add(ref)

	mustDeliver := ref.mustDeliver()
	// With the same order on both servers, a handled link to a copied event shows that all earlier links were passed.
	var inOrder, provesEarlier bool
	if p := x.plan; p != nil {
		mustDeliver = mustDeliver && !p.isLeftover(e, ref)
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
		case mustDeliver && !handled:
			r.stopped = true
			r.frozen = r.frozen || !inOrder
		case !r.stopped, mustDeliver && provesEarlier && !r.frozen:
			r.result = Translation{Checkpoint: e.Checkpoint()}
			r.stopped = false
		case mustDeliver:
			r.result.Repeated++
		}
	}
}

// unseen returns what a reader has handled but the search has not found on the target yet. For each stream, it checks
// only the last handled event, delete and numbered link.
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

// missingEvents returns each stream's last handled event if the target lacks it. It skips hard-deleted streams.
func (x *search) missingEvents(r *reader) []eventRef {
	return slices.DeleteFunc(x.unseen(r), func(ref eventRef) bool { return ref.kind != refEvent || ref.number >= hardDelete })
}

// missesOptional reports whether a reader is at the end of the target's stream, while a link that it has handled may
// still arrive there. It checks only the links that a projection might never write.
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

// keepsOrderOf reports whether stream is a projection's stream whose links have the same order on both servers. This
// holds only for links to streams that the source has.
//
// The order matters because the target can have links that the source's projection skipped, or lost to a truncation.
// With the same order, a handled link to a copied event proves that the reader is past all earlier links.
func (p *plan) keepsOrderOf(stream string) bool {
	return !p.Unordered && !p.AcceptOrder && !p.InUse && stream != eventstore.AllStreams
}

// sourceHas reports whether a stream exists in the source and is selected for the copy.
func (p *plan) sourceHas(stream string) bool {
	s := p.ByName[stream]
	return s != nil && s.Known
}

// copies reports whether the event is part of the copy: the target has it already, or receives it in this round.
func (p *plan) copies(ref eventRef) bool {
	if ref.kind != refEvent || !p.sourceHas(ref.stream) {
		return false
	}
	s := p.ByName[ref.stream]
	return s.Err == nil && s.First <= ref.number && ref.number <= s.From.Last
}

// isLeftover reports whether an event in the target's $all was copied by an earlier run, but a fresh copy would omit
// it. A translated checkpoint may skip it: if the source has scavenged the event, it can never appear as handled.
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
