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

// eventRef identifies an event across servers: an event and its copy on another server have the same eventRef. A
// server-generated link to an event shares that event's eventRef.
type eventRef struct {
	kind   refKind
	stream string
	number int64
	linkID string // only for a link that an application wrote: a key made from the linked event's ID, if known
}

type refKind int

const (
	refNone           refKind = iota // an event to ignore, such as one in a stream that is not being copied
	refEvent                         // an ordinary event, identified by its event number
	refFiller                        // a hidden event that takes up the event number of a deleted one
	refDelete                        // the deletion of a stream, either soft or hard
	refAppLink                       // a link that an application wrote, identified by its stream and event number
	refUnnumberedLink                // a link that an application wrote, identified by the event that it points to
)

// softDeleteAfter makes up a number for a stream's soft delete, from the number of the last event before it. Adding 2
// keeps the result positive even for an empty stream, where last is -1. We cannot use the delete's own ID or event
// number, because both can change when the stream is copied to another server.
func softDeleteAfter(last int64) int64 { return last + 2 }

// hardDelete is the event number that we assign to a stream's hard delete, so that it sorts after all real events. It
// is small enough to stay exact in programs that parse JSON numbers as floats.
const hardDelete = 1 << 40

// mustDeliver reports whether a consumer needs to receive the event. Ignored events and filler events may be skipped.
func (r eventRef) mustDeliver() bool { return r.kind != refNone && r.kind != refFiller }

// isOptional reports whether the event is a delete or an application's link. Projections may leave these out.
func (r eventRef) isOptional() bool { return r.mustDeliver() && r.kind != refEvent }

func (r eventRef) isHardDelete() bool { return r.kind == refDelete && r.number == hardDelete }

// mapKey returns r in a form that can serve as a map key. A link's linkID depends on where the read started, so it is
// cleared if the link's event number is enough to identify it.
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

// handledName returns r's stream name as a map key. Deletes and links get a prefix, so that they are tracked apart.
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

// handledRef builds an eventRef from a stream name and a number. A prefix on the name marks a delete or a link.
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

// refTracker gives each event an identity that is the same on every server, and remembers which events it has seen. Add
// the events in order, because a delete, for example, is identified by the event before it.
type refTracker struct {
	Handled

	selection *scope.Selection
	linksTo   map[string]int // by event ID: how many links to that event applications have written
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
		// Mark all events of the deleted stream as handled, even those that only the target server still has.
		t.Streams[ref.stream] = hardDelete
	}
	if ref.linkID != "" {
		target, _, _ := strings.Cut(ref.linkID, "#")
		t.linksTo[target]++
	}
}

// correctBy corrects the record of which events a consumer has handled, using an event from after its checkpoint.
//
// Say that event has number 5, but is the first of its stream in $all. Events 0 to 4 were scavenged, but the target
// server may still have copies. They are marked as handled, so that the consumer does not go back to them.
func (t *refTracker) correctBy(later eventRef) {
	_, hasEarlier := t.Streams[later.stream]
	deletes := streammeta.Prefix + later.stream
	switch {
	case later.kind == refEvent && t.has(later):
		// This event reuses the number of one that a failed append left in $all. Mark the number as unhandled again.
		t.Streams[later.stream] = later.number - 1
	case hasEarlier:
	case later.isHardDelete():
		t.Streams[later.stream] = hardDelete
		t.Streams[deletes] = hardDelete - 1 // mark all soft deletes as handled; the hard delete is still to come
	case later.kind == refEvent:
		t.Streams[later.stream] = later.number - 1
		if later.number > 0 {
			t.Streams[deletes] = softDeleteAfter(later.number - 1)
		}
	}
}

// refOf returns an identity for e that is the same on every server. Pass all earlier events to t.add first.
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
	case t.has(ref): // we have seen this event before, so the entry must be a link to it that an application wrote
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
	const version = len("00000000-0000-") // check the UUID's version digit first, because FillerID is expensive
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

// origin is an event's ID and position in $all. For a server-generated link, it describes the event behind the link.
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
