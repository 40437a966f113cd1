package transfer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/move/scope"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

// Handled records which events a reader of $all or of a projection has handled, in a form that is independent of the
// server.
type Handled struct {
	// Streams maps each stream to the number of its last handled event. The name of a metadata stream maps to the number
	// of the last handled delete (see deleteOf), where 0, which earlier releases wrote, covers every delete. For a reader
	// of a category, "$ce-" followed by a stream's name maps to the number of that stream's last handled link.
	Streams map[string]int64 `json:"streams"`
	// Links holds the handled application links whose numbers are unknown, keyed by the ID of the link target. A second
	// link to the same event has the suffix #2.
	Links map[string]bool `json:"links,omitempty"`
}

func newHandled() *Handled { return &Handled{map[string]int64{}, map[string]bool{}} }

// mark names an event of $all or a link of a projection. It is zero for what has no counterpart in a copy.
type mark struct {
	stream string
	number int64
	link   string // for the link of an application in the stream of a category. stream and number are then those of this link
	filler bool
}

// matters reports whether a reader of a copy must get the event.
func (m mark) matters() bool { return m.stream != "" && !m.filler }

func (m mark) isDelete() bool { return strings.HasPrefix(m.stream, streammeta.Prefix) }

// isEvent reports whether the mark has the number of an event in its stream.
func (m mark) isEvent() bool { return m.matters() && m.link == "" && !m.isDelete() }

// unknown is the number of a link that is known only by the event that it points to.
const unknown = math.MaxInt64

// column returns the name under which Handled has the number of the mark.
func (m mark) column() string {
	if m.link != "" {
		return scope.CategoryPrefix + m.stream
	}
	return m.stream
}

// key returns a mark that is equal for the same event on both sides.
func (m mark) key() mark {
	if m.link != "" && m.number != unknown {
		m.link = "-"
	}
	return m
}

// within reports whether the mark is handled if this is the number of its stream in Handled.
func (m mark) within(last int64) bool { return m.number <= last || last == 0 && m.isDelete() }

// hardDelete is the number of a hard delete. It is beyond all event numbers, and survives programs that have only floats.
const hardDelete = 1 << 40

func (h *Handled) add(m mark) {
	switch name, isDelete := strings.CutPrefix(m.stream, streammeta.Prefix); {
	case m.link != "" && m.number == unknown:
		h.Links[m.link] = true
	case isDelete && m.number == hardDelete: // a scavenge may have removed its events, which an earlier copy has
		h.Streams[m.stream], h.Streams[name] = hardDelete, hardDelete
	case m.stream != "":
		h.Streams[m.column()] = m.number
	}
}

func (h *Handled) has(m mark) bool {
	last, known := h.Streams[m.column()]
	return known && m.within(last) || m.link != "" && h.Links[m.link]
}

// marker finds the marks of the events of a stream. They depend on the events before them, which the caller adds.
type marker struct {
	Handled

	selection *scope.Selection
	linksTo   map[string]int // how many links of applications point to an event
}

func newMarker(selection *scope.Selection) *marker {
	return &marker{*newHandled(), selection, make(map[string]int)}
}

// next returns the mark of the next event, and adds it.
func (k *marker) next(e *eventstore.ResolvedEvent) mark {
	m := k.peek(e)
	k.add(m)
	return m
}

func (k *marker) add(m mark) {
	if k.Handled.add(m); m.link != "" {
		id, _, _ := strings.Cut(m.link, "#")
		k.linksTo[id]++
	}
}

// peek returns the mark of the next event.
func (k *marker) peek(e *eventstore.ResolvedEvent) mark {
	if e.All {
		return k.ofEvent(e.Event)
	}
	m := k.ofLink(e.Event.Type, e.Event.Data, e.Event.Metadata)
	if !bytes.HasPrefix(e.Event.Metadata, []byte(originNumber)) {
		return m
	}
	if c := causeOf(e.Event.Metadata); c.Number >= 0 {
		return mark{stream: c.Origin, number: c.Number, link: cmp.Or(m.link, "-")}
	}
	return mark{}
}

// deleteOf returns the mark of a delete. A copy has only some deletes of a stream, and gives them new ids. So the number of a
// soft delete is that of the last event before it, plus 2.
func (k *marker) deleteOf(name string, hard bool) mark {
	m := mark{stream: streammeta.Prefix + name, number: 1}
	if last, known := k.Streams[name]; hard {
		m.number = hardDelete
	} else if known {
		m.number = last + 2
	}
	return m
}

func (k *marker) ofEvent(e *eventstore.Event) mark {
	switch name, isMetadata := streamOf(e); {
	case !k.selection.Has(name):
	case isTombstone(e):
		return k.deleteOf(name, true)
	case !isMetadata:
		return mark{stream: strings.Clone(name), number: e.Number, filler: e.Type == scope.FillerType}
	default:
		if m := rulesOf(e.Data); m.SoftDeleted() {
			return k.deleteOf(name, false)
		}
	}
	return mark{}
}

// cause is what the metadata of a projection's link say about the event that it was written for.
type cause struct {
	Origin  string `json:"$o"`
	ID      string `json:"$causedBy"`
	Deleted *int64 `json:"$deleted"`
	Commit  *int64 `json:"$c"`
	Prepare int64  `json:"$p"`
	Number  int64  `json:"originNumber"` // only after readOrigins
}

// originNumber is how the metadata of a link begin when readOrigins has added the number.
const originNumber = `{"originNumber":`

func causeOf(metadata []byte) (c cause) {
	_ = json.Unmarshal(metadata, &c) // each key is optional
	return c
}

// origin returns the position and the id of an event of $all, or of the event that a link was written for.
func origin(e *eventstore.ResolvedEvent) (at eventstore.Position, id uuid.UUID, known bool) {
	if e.All {
		return e.Position, e.Event.ID, true
	}
	c := causeOf(e.Event.Metadata)
	if id, _ = uuid.Parse(c.ID); c.Commit != nil {
		at = eventstore.Position{Commit: *c.Commit, Prepare: c.Prepare}
	}
	return at, id, c.Commit != nil
}

// fillerID returns the id of a filler, by which a link to it is recognized too.
func fillerID(stream string, number int64) uuid.UUID {
	return uuid.NewSHA1(uuid.NameSpaceURL, []byte(scope.FillerType+"/"+strconv.FormatInt(number, 10)+"@"+stream))
}

// parseLink returns the event that the data of a link point to.
func parseLink(eventType string, data []byte) (stream string, number int64, ok bool) {
	if eventType != linkType {
		return "", 0, false
	}
	text, stream, _ := strings.Cut(string(data), "@")
	number, err := strconv.ParseInt(text, 10, 64)
	return stream, number, err == nil && stream != ""
}

func (k *marker) ofLink(eventType string, data, metadata []byte) mark {
	name, number, ok := parseLink(eventType, data)
	if !ok {
		return mark{}
	}
	c, m := causeOf(metadata), mark{stream: name, number: number}
	switch owner, isMetadata := strings.CutPrefix(name, streammeta.Prefix); {
	case c.Deleted != nil || number == math.MaxInt64 || isMetadata:
		return k.deleteOf(owner, number >= math.MaxInt32)
	case c.Origin != "" && c.Origin != name && c.ID != "":
		m = mark{stream: c.Origin, number: unknown, link: c.ID}
	case k.has(m) && c.ID != "":
		m.number, m.link = unknown, c.ID
	default:
		const version = len("00000000-0000-")
		m.filler = len(c.ID) > version && c.ID[version] == '5' && c.ID == fillerID(name, number).String()
	}
	if before := k.linksTo[m.link]; before > 0 {
		m.link += "#" + strconv.Itoa(before+1)
	}
	return m
}
