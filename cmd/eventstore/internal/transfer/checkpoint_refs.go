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

// eventRef names an event of $all, or the event that a projection's link was written for. It is the same on both servers.
type eventRef struct {
	kind   refKind
	stream string
	number int64
	linkID string // for the link of an application: its key in Handled.Links, if the ID of its target is known
}

type refKind int

const (
	refNone           refKind = iota // a copy has no counterpart
	refEvent                         // number is the event number
	refFiller                        // the same
	refDelete                        // number is from softDeleteAfter, or is hardDelete
	refAppLink                       // the link of an application as a category shows it; number is that of the link itself
	refUnnumberedLink                // the same, if only its linkID is known
)

// softDeleteAfter returns the number that identifies a soft delete after the last event of a stream. Neither its ID nor its
// number in the metadata can, because a copy has only some deletes of a stream, and writes them anew. The result is at least 1.
func softDeleteAfter(last int64) int64 { return last + 2 }

// hardDelete is the number of a hard delete. It is beyond all event numbers, and survives programs that have only floats.
const hardDelete = 1 << 40

// matters reports whether a reader of the copy must get the event.
func (r eventRef) matters() bool { return r.kind != refNone && r.kind != refFiller }

// isOptional reports whether a projection of the target may write no link for the event.
func (r eventRef) isOptional() bool { return r.matters() && r.kind != refEvent }

func (r eventRef) isHardDelete() bool { return r.kind == refDelete && r.number == hardDelete }

// mapKey returns the ref without what depends on the events before it.
func (r eventRef) mapKey() eventRef {
	if r.kind == refAppLink {
		r.linkID = ""
	}
	return r
}

// Handled records which events a reader of $all or of a projection has handled, in a form that is independent of the
// server. Export files store it.
type Handled struct {
	// Streams maps each stream to the number of its last handled event. The name of a metadata stream maps to the number
	// of the last handled delete (see softDeleteAfter), where 0, which earlier releases wrote, covers every delete. For a
	// reader of a category, "$ce-" followed by a stream's name maps to the number of that stream's last handled link.
	Streams map[string]int64 `json:"streams"`
	// Links holds the handled application links whose numbers are unknown, keyed by the ID of the link target. A second
	// link to the same event has the suffix #2.
	Links map[string]bool `json:"links,omitempty"`
}

func newHandled() *Handled { return &Handled{map[string]int64{}, map[string]bool{}} }

// handledName returns the key of Handled.Streams that has the number of the ref.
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

// handledRef returns the ref that an element of Handled.Streams stands for.
func handledRef(name string, number int64) eventRef {
	if stream, ok := strings.CutPrefix(name, streammeta.Prefix); ok {
		return eventRef{kind: refDelete, stream: stream, number: number}
	}
	if stream, ok := strings.CutPrefix(name, scope.CategoryPrefix); ok {
		return eventRef{kind: refAppLink, stream: stream, number: number}
	}
	return eventRef{kind: refEvent, stream: name, number: number}
}

// isCoveredBy reports whether the event is handled if Handled.Streams has the number last for it.
func (r eventRef) isCoveredBy(last int64) bool {
	coversEveryDelete := r.kind == refDelete && last == 0
	return coversEveryDelete || (r.kind != refUnnumberedLink && r.number <= last)
}

func (h *Handled) has(ref eventRef) bool {
	last, known := h.Streams[ref.handledName()]
	return (known && ref.isCoveredBy(last)) || h.Links[ref.linkID]
}

// refTracker finds the refs of the events in a stream, and records those that it has passed. A ref depends on the events
// before it, so the caller must add them in order.
type refTracker struct {
	Handled

	selection *scope.Selection
	linksTo   map[string]int // how many links of applications point to the event with an ID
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
	if ref.isHardDelete() { // a scavenge may have removed the stream's events, which an earlier copy has
		t.Streams[ref.stream] = hardDelete
	}
	if ref.linkID != "" {
		target, _, _ := strings.Cut(ref.linkID, "#")
		t.linksTo[target]++
	}
}

// correctBy learns from an event of $all that follows the handled ones. If it is the first one of its stream, a scavenge has
// removed those before it. An earlier copy can still have them, so they count as handled.
func (t *refTracker) correctBy(later eventRef) {
	_, hasEarlier := t.Streams[later.stream]
	deletes := streammeta.Prefix + later.stream
	switch {
	case later.kind == refEvent && t.has(later): // the handled event with this number was the rest of a cut append
		t.Streams[later.stream] = later.number - 1
	case hasEarlier:
	case later.isHardDelete():
		t.Streams[later.stream] = hardDelete
		t.Streams[deletes] = hardDelete - 1 // every soft delete
	case later.kind == refEvent:
		t.Streams[later.stream] = later.number - 1
		if later.number > 0 {
			t.Streams[deletes] = softDeleteAfter(later.number - 1)
		}
	}
}

// refOf returns the ref of the next event.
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
	const version = len("00000000-0000-") // most IDs have another one, which saves the hash
	return len(id) > version && id[version] == '5' && id == streamcopy.FillerID(stream, number).String()
}

// parseLink returns the event that the data of a link point to.
func parseLink(eventType string, data []byte) (stream string, number int64, ok bool) {
	if eventType != streamcopy.LinkType {
		return "", 0, false
	}
	text, stream, _ := strings.Cut(string(data), "@")
	number, err := strconv.ParseInt(text, 10, 64)
	return stream, number, err == nil && stream != ""
}

// linkMetadata is what a projection's link says about the event that it was written for. Each key is optional.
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

// origin is an event of $all, or the event that a projection's link was written for.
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
