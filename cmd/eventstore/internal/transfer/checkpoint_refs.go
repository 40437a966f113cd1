package transfer

import (
	"encoding/json"
	"math"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// eventRef identifies an event in a way that is the same on the source and the target. For a projection's link, it
// identifies the event that the link was written for.
type eventRef struct {
	kind   refKind
	stream string
	number int64
	linkID string // for an application's link: its key in Handled.Links, or "" if the linked event's ID is unknown
}

type refKind int

const (
	refNone           refKind = iota // an event that has no counterpart in a copy
	refEvent                         // an ordinary event, identified by its event number
	refFiller                        // a placeholder for a deleted event, identified by its event number
	refDelete                        // a stream deletion, whose number is hardDelete or comes from softDeleteAfter
	refAppLink                       // an application's link seen in a category, identified by its own number
	refUnnumberedLink                // an application's link whose number is unknown, identified by linkID
)

// softDeleteAfter returns a number, at least 1, that identifies a soft delete by the stream's last event before it. The
// delete's own ID and event number would not work: a copy keeps only some deletes, and writes them as new events.
func softDeleteAfter(last int64) int64 { return last + 2 }

// hardDelete is the number that identifies a hard delete. It is larger than any event number, but small enough to stay
// exact in programs that parse JSON numbers as floats.
const hardDelete = 1 << 40

// mustDeliver reports whether the event must be delivered to a reader of the copy.
func (r eventRef) mustDeliver() bool { return r.kind != refNone && r.kind != refFiller }

// isOptional reports whether the target's projections might never write a link for the event.
func (r eventRef) isOptional() bool { return r.mustDeliver() && r.kind != refEvent }

func (r eventRef) isHardDelete() bool { return r.kind == refDelete && r.number == hardDelete }

// mapKey returns the ref for use as a map key. It drops the linkID of a numbered link, because that ID includes a count
// of earlier links, which depends on where the read started.
func (r eventRef) mapKey() eventRef {
	if r.kind == refAppLink {
		r.linkID = ""
	}
	return r
}

// Handled records which events a reader of $all or of a projection has handled, in a form that is independent of the
// server. Export files store it.
type Handled struct {
	// Streams maps each stream to the number of its last handled event. The name of a metadata stream maps to the
	// number of the last handled delete (see softDeleteAfter), where 0, which earlier releases wrote, covers every
	// delete. For a reader of a category, "$ce-" followed by a stream's name maps to the number of that stream's last
	// handled link.
	Streams map[string]int64 `json:"streams"`
	// Links holds the handled application links whose numbers are unknown, keyed by the ID of the link target. A second
	// link to the same event has the suffix #2.
	Links map[string]bool `json:"links,omitempty"`
}

func newHandled() *Handled { return &Handled{map[string]int64{}, map[string]bool{}} }

// handledName returns the key under which Handled.Streams tracks this event.
func (r eventRef) handledName() string {
	switch r.kind {
	case refDelete:
		return streammeta.Prefix + r.stream
	case refAppLink, refUnnumberedLink:
		return scope.CategoryPrefix + r.stream
	default:
		return r.stream
	}
}

// handledRef converts an entry of Handled.Streams back into an eventRef.
func handledRef(name string, number int64) eventRef {
	if stream, ok := strings.CutPrefix(name, streammeta.Prefix); ok {
		return eventRef{kind: refDelete, stream: stream, number: number}
	}
	if stream, ok := strings.CutPrefix(name, scope.CategoryPrefix); ok {
		return eventRef{kind: refAppLink, stream: stream, number: number}
	}
	return eventRef{kind: refEvent, stream: name, number: number}
}

// isCoveredBy reports whether the event counts as handled, given the last handled number for its stream.
func (r eventRef) isCoveredBy(last int64) bool {
	coversEveryDelete := r.kind == refDelete && last == 0
	return coversEveryDelete || (r.kind != refUnnumberedLink && r.number <= last)
}

func (h *Handled) has(ref eventRef) bool {
	last, known := h.Streams[ref.handledName()]
	return (known && ref.isCoveredBy(last)) || h.Links[ref.linkID]
}

// refTracker computes the eventRef of each event in a stream, and records which events it has seen. The caller must add
// the events in order, because a ref depends on the events before it.
type refTracker struct {
	Handled

	selection *scope.Selection
	linksTo   map[string]int // counts the application links that point to each event ID
}

func newRefTracker(selection *scope.Selection) *refTracker {
	return &refTracker{*newHandled(), selection, make(map[string]int)}
}

func (t *refTracker) add(ref eventRef) {
	switch ref.kind {
	case refNone:
	case refUnnumberedLink:
		t.Links[ref.linkID] = true
	default:
		t.Streams[ref.handledName()] = ref.number
	}

	if ref.isHardDelete() {
		// A hard delete covers all events of the stream. A scavenge may have removed some that an earlier copy has.
		t.Streams[ref.stream] = hardDelete
	}
	if ref.linkID != "" {
		target, _, _ := strings.Cut(ref.linkID, "#")
		t.linksTo[target]++
	}
}

// correctBy adjusts the set of handled events, using an event of $all that comes after the reader's checkpoint.
//
// If that event is the first of its stream in $all, its predecessors were scavenged. They count as handled, because an
// earlier copy may still have them.
func (t *refTracker) correctBy(later eventRef) {
	_, hasEarlier := t.Streams[later.stream]
	deletes := streammeta.Prefix + later.stream
	switch {
	case later.kind == refEvent && t.has(later):
		// The number is used twice, so the event that was handled under it came from an interrupted append.
		t.Streams[later.stream] = later.number - 1
	case hasEarlier:
	case later.isHardDelete():
		t.Streams[later.stream] = hardDelete
		t.Streams[deletes] = hardDelete - 1 // covers every soft delete, but not the hard delete
	case later.kind == refEvent:
		t.Streams[later.stream] = later.number - 1
		if later.number > 0 {
			t.Streams[deletes] = softDeleteAfter(later.number - 1)
		}
	}
}

// refOf returns the ref of e, which must be the next event after those added so far.
func (t *refTracker) refOf(e *entry) eventRef {
	if e.All {
		return t.refOfEvent(e.Event)
	}

	ref := t.refOfLink(e.Event.Type, e.Event.Data, e.Event.Metadata)
	switch {
	case e.appLink == nil:
		return ref
	case e.appLink.scavenged:
		return eventRef{}
	}
	return eventRef{kind: refAppLink, stream: e.appLink.stream, number: e.appLink.number, linkID: ref.linkID}
}

func (t *refTracker) refOfEvent(e *eventstore.Event) eventRef {
	name, isMetadata := streamcopy.StreamOf(e)
	switch {
	case !t.selection.Has(name):
		return eventRef{}
	case streamcopy.IsTombstone(e):
		return t.refOfDelete(name, true)
	case isMetadata:
		rules := streamcopy.RulesOf(e.Data)
		if !rules.SoftDeleted() {
			return eventRef{}
		}
		return t.refOfDelete(name, false)
	case e.Type == scope.FillerType:
		return eventRef{kind: refFiller, stream: strings.Clone(name), number: e.Number}
	}
	return eventRef{kind: refEvent, stream: strings.Clone(name), number: e.Number}
}

func (t *refTracker) refOfDelete(stream string, hard bool) eventRef {
	ref := eventRef{kind: refDelete, stream: strings.Clone(stream)}
	last, hasEvents := t.Streams[stream]
	switch {
	case hard:
		ref.number = hardDelete
	case hasEvents:
		ref.number = softDeleteAfter(last)
	default:
		ref.number = softDeleteAfter(int64(eventstore.NoStream))
	}
	return ref
}

func (t *refTracker) refOfLink(eventType string, data, metadata []byte) eventRef {
	target, number, ok := parseLink(eventType, data)
	if !ok {
		return eventRef{}
	}

	m := parseLinkMetadata(metadata)
	owner, isMetadata := strings.CutPrefix(target, streammeta.Prefix)
	ref := eventRef{kind: refEvent, stream: target, number: number}
	switch {
	case m.Deleted != nil || number == math.MaxInt64 || isMetadata:
		return t.refOfDelete(owner, number >= math.MaxInt32)
	case m.ID == "":
	case m.Stream != "" && m.Stream != target:
		return t.refOfUnnumberedLink(m.Stream, m.ID)
	case t.has(ref): // an application has linked to an event of the same stream
		return t.refOfUnnumberedLink(target, m.ID)
	case isFillerID(m.ID, target, number):
		ref.kind = refFiller
	}
	return ref
}

func (t *refTracker) refOfUnnumberedLink(stream, targetID string) eventRef {
	ref := eventRef{kind: refUnnumberedLink, stream: stream, linkID: targetID}
	if earlier := t.linksTo[targetID]; earlier > 0 {
		ref.linkID += "#" + strconv.Itoa(earlier+1)
	}
	return ref
}

func isFillerID(id, stream string, number int64) bool {
	const version = len("00000000-0000-") // offset of the UUID version; checking it first usually saves a hash
	return len(id) > version && id[version] == '5' && id == streamcopy.FillerID(stream, number).String()
}

// parseLink returns the stream and event number that a link points to. ok is false if the event is not a valid link.
func parseLink(eventType string, data []byte) (stream string, number int64, ok bool) {
	if eventType != streamcopy.LinkType {
		return "", 0, false
	}
	text, stream, _ := strings.Cut(string(data), "@")
	number, err := strconv.ParseInt(text, 10, 64)
	return stream, number, err == nil && stream != ""
}

// linkMetadata is the metadata of a projection's link, which describes the original event. Any key may be missing.
type linkMetadata struct {
	Stream  string `json:"$o"`
	ID      string `json:"$causedBy"`
	Deleted *int64 `json:"$deleted"`
	Commit  *int64 `json:"$c"`
	Prepare int64  `json:"$p"`
}

func parseLinkMetadata(metadata []byte) (m linkMetadata) {
	_ = json.Unmarshal(metadata, &m)
	return m
}

// origin holds an event's ID and position in $all. For a projection's link, it describes the original event.
type origin struct {
	id          uuid.UUID
	position    eventstore.Position
	hasPosition bool
}

func originOf(e *eventstore.ResolvedEvent) origin {
	if e.All {
		return origin{id: e.Event.ID, position: e.Position, hasPosition: true}
	}

	m := parseLinkMetadata(e.Event.Metadata)
	id, _ := uuid.Parse(m.ID)
	if m.Commit == nil {
		return origin{id: id}
	}
	return origin{id: id, position: eventstore.Position{Commit: *m.Commit, Prepare: m.Prepare}, hasPosition: true}
}
