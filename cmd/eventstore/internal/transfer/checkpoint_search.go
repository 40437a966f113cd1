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

// handledSet records which events a consumer has already handled. It takes only 8 bytes per stream, because an import
// keeps a set in memory for every consumer group, and there can be many.
type handledSet struct {
	counts []int64 // one element per stream: the number of its last handled event plus 1, or 0 if there is none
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

// last returns the number of the last event that the consumer has handled in one stream. index selects the stream.
func (s *handledSet) last(index int) (number int64, known bool) {
	if index >= len(s.counts) || s.counts[index] == 0 {
		return 0, false
	}
	return s.counts[index] - 1, true
}

// search finds where consumers should resume on the server that events were copied to. One scan serves them all.
type search struct {
	target     *cursor
	seen       *refTracker // the events read from the target so far
	projection projectionWait
	names      nameIndex
	plan       *plan // the copy or import that is in progress, or nil if there is none
	readers    []reader
}

// reader tracks where one consumer should resume on the target server, while we scan that server's events.
type reader struct {
	handled *handledSet
	result  Translation
	stopped bool // we have reached an event that the consumer still needs, so its checkpoint stays before it
	frozen  bool // never advance the checkpoint again, or the consumer could miss an event that is out of order
}

func newSearch(to streamcopy.Server, selection *scope.Selection, stream string, names nameIndex) *search {
	return &search{
		target:     newCursor(to, stream, eventstore.Start),
		seen:       newRefTracker(selection),
		projection: projectionWait{target: to, stream: stream},
		names:      names,
	}
}

// newSearchFor prepares to find where one consumer should resume. The lists together hold the events it has handled.
func newSearchFor(to streamcopy.Server, selection *scope.Selection, stream string, lists ...*Handled) *search {
	x := newSearch(to, selection, stream, make(nameIndex))
	set := new(handledSet)
	for _, h := range lists {
		set.add(x.names, h)
	}
	x.readers = []reader{{handled: set}}
	return x
}

// readNew reads and processes the events that the target server has stored since the last call.
func (x *search) readNew(ctx context.Context) error {
	_, err := x.target.each(ctx, func(e *entry) bool {
		x.visit(e)
		return true
	})
	return err
}

// visit takes the target server's next event, and decides for each consumer whether to move its checkpoint past it.
func (x *search) visit(e *entry) {
	ref := x.seen.refOf(e)
	x.seen.add(ref)

	mustDeliver := ref.mustDeliver()
	// If both servers have the same order, a consumer that has handled a copied event is also past all earlier ones.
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

// unseen returns the events that a consumer has handled on the source server, but that we have not found on the target
// yet. For each stream, it checks only the latest event, the latest delete and the latest numbered link.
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

// missingEvents returns events that a consumer has handled on the source server, but that the target still lacks. It
// returns only the latest one of each stream, and ignores hard-deleted streams.
func (x *search) missingEvents(r *reader) []eventRef {
	return slices.DeleteFunc(x.unseen(r), func(ref eventRef) bool { return ref.kind != refEvent || ref.number >= hardDelete })
}

// missesOptional reports whether to wait for a delete or a link to appear on the target server, because the consumer r
// has already handled it on the source. Waiting helps only if r has reached the end of the target's stream.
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

// keepsOrderOf reports whether a projection's stream, such as $ce-order, lists events in the same order on the source
// and the target server. This does not cover events from streams that only the target has.
//
// The target can list events that the source's projection left out. If the order is the same, a consumer that has
// handled a later event need not go back for those.
func (p *plan) keepsOrderOf(stream string) bool {
	return !p.Unordered && !p.AcceptOrder && !p.InUse && stream != eventstore.AllStreams
}

// sourceHas reports whether a stream exists in the source and is selected for the copy.
func (p *plan) sourceHas(stream string) bool {
	s := p.ByName[stream]
	return s != nil && s.Known
}

// copies reports whether the event has been copied to the target server, or is being copied right now.
func (p *plan) copies(ref eventRef) bool {
	if ref.kind != refEvent || !p.sourceHas(ref.stream) {
		return false
	}
	s := p.ByName[ref.stream]
	return s.Err == nil && s.First <= ref.number && ref.number <= s.From.Last
}

// isLeftover reports whether an event in the target's $all is obsolete: the source has dropped it since it was copied.
// Consumers may skip such an event, because the source may no longer show whether they have handled it.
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
