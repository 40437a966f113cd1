package httpapi

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// feed is a page of events in EventStoreDB's Atom JSON format. Optional fields have type any, so that they can be
// either omitted or null, depending on the emulated version.
type feed struct {
	Title        string      `json:"title"`
	ID           string      `json:"id"`
	Updated      string      `json:"updated"`
	Stream       any         `json:"streamId,omitempty"`
	Author       author      `json:"author"`
	HeadOfStream bool        `json:"headOfStream"`
	Self         any         `json:"selfUrl,omitempty"`
	ETag         any         `json:"eTag,omitempty"`
	Links        []feedLink  `json:"links"`
	Entries      []feedEntry `json:"entries"`
}

type author struct {
	Name string `json:"name"`
}

var feedAuthor = author{"EventStore"}

type feedLink struct {
	URI      string `json:"uri"`
	Relation string `json:"relation"`
	Type     any    `json:"type,omitempty"`
}

func newLink(uri, relation string) feedLink { return feedLink{URI: uri, Relation: relation} }

// feedEntry is one event in Atom format. It is sent either as part of a feed or on its own.
type feedEntry struct {
	*richEntry
	Title   string     `json:"title"`
	ID      string     `json:"id"`
	Updated string     `json:"updated"`
	Author  author     `json:"author"`
	Summary string     `json:"summary"`
	Retries any        `json:"retryCount,omitempty"` // the message's earlier deliveries by its group, from 20.6 on
	Content any        `json:"content,omitempty"`    // an *eventValue
	Links   []feedLink `json:"links"`
}

// richEntry holds the extra fields that a feed entry has when the client asks for ?embed=rich or more detail.
type richEntry struct {
	EventID        uuid.UUID `json:"eventId"`
	Type           string    `json:"eventType"`
	Number         int64     `json:"eventNumber"`
	Data           any       `json:"data,omitempty"`
	Metadata       any       `json:"metaData,omitempty"`
	LinkMetadata   any       `json:"linkMetaData,omitempty"`
	Stream         string    `json:"streamId"`
	IsJSON         bool      `json:"isJson"`
	IsMetadata     bool      `json:"isMetaData"`
	IsLinkMetadata bool      `json:"isLinkMetaData"`
	IsRedacted     any       `json:"isRedacted,omitempty"` // present from 23.10 on
	PositionNumber int64     `json:"positionEventNumber"`
	PositionStream string    `json:"positionStreamId"`
}

// eventValue is the JSON form of an event, with its data and metadata inlined as JSON values.
type eventValue struct {
	Stream   string          `json:"eventStreamId"`
	Number   int64           `json:"eventNumber"`
	Type     string          `json:"eventType"`
	ID       uuid.UUID       `json:"eventId"`
	Data     json.RawMessage `json:"data"`
	Metadata json.RawMessage `json:"metadata"`
}

// The ?embed= parameter selects how much of each event a feed includes. These are its levels, from least to most.
const (
	embedNone = iota
	embedContent
	embedRich
	embedBody
	embedPretty
	embedTryHarder
)

var embeds = map[string]int{
	"content": embedContent, "rich": embedRich, "body": embedBody, "pretty": embedPretty, "tryharder": embedTryHarder,
}

func (c *call) embed() int { return embeds[strings.ToLower(c.URL.Query().Get("embed"))] }

// streamPage replies with a page of a stream.
func (c *call) streamPage(stream string, p pageRequest) response {
	if c.media == mediaDescription {
		return c.description(stream)
	}

	m := messages.StreamRead{Stream: stream, From: -1, Backward: p.backward}
	if !p.startsAtHead() {
		var ok bool
		if m.From, ok = parseNumber(p.from); !ok || m.From < 0 {
			return badRequest("'%s' is not valid event number", p.from)
		}
	}

	var ok bool
	if m.Count, ok = p.size(); !ok {
		return badRequest("'%s' is not valid count. Should be positive integer", p.count)
	}

	var rejection *response
	if m.ResolveLinks, rejection = c.resolveLinks(); rejection != nil {
		return *rejection
	}
	if _, rejection = c.requireLeader(); rejection != nil {
		return *rejection
	}

	defer c.acquireBuildSlot()()
	r := c.node.Reader(c.user)
	page, events := r.ReadStreamPage(&m)
	switch {
	case page.Result != messages.ReadStreamSuccess:
		return readFailure(page.Result, page.Error)
	case c.notModified(page.Last):
		return response{status: http.StatusNotModified, media: mediaPlain}
	}

	f, atEnd := c.streamFeed(&m, &page, events)
	header := c.cacheHeaders(stream)
	if atEnd {
		header = c.revalidateHeaders(page.Last, c.media)
	}
	return response{status: http.StatusOK, media: c.media, header: header, body: dotnet.EncodeIndented(c.fillNulls(f))}
}

// readFailure converts the result of a failed stream read to an HTTP response.
func readFailure(result messages.ReadStreamResult, text string) response {
	switch result {
	case messages.ReadStreamNoStream:
		return response{status: http.StatusNotFound, media: mediaPlain}
	case messages.ReadStreamStreamDeleted:
		return response{status: http.StatusGone, reason: "Deleted", media: mediaPlain}
	case messages.ReadStreamAccessDenied:
		return denied
	default:
		return serverError(text)
	}
}

func serverError(text string) response {
	return response{status: http.StatusInternalServerError, reason: text, media: mediaPlain}
}

// streamFeed builds the feed for a page of a stream. It also reports whether later appends may change the page.
func (c *call) streamFeed(m *messages.StreamRead, p *messages.StreamPage, events []messages.ResolvedEvent) (f *feed, changes bool) {
	self := c.url("/streams/" + escaped(m.Stream))
	f = &feed{
		Title:        "Event stream '" + m.Stream + "'",
		ID:           self,
		Stream:       m.Stream,
		Author:       feedAuthor,
		Updated:      updatedTime(events, 0),
		Entries:      c.entries(events, !m.Backward),
		HeadOfStream: p.EndOfStream,
	}

	count := int64(m.Count)
	at := func(from int64, direction string) string {
		return self + "/" + strconv.FormatInt(from, 10) + "/" + direction + "/" + strconv.FormatInt(count, 10)
	}
	f.Links = []feedLink{newLink(self, "self"), newLink(self+"/head/backward/"+strconv.FormatInt(count, 10), "first")}

	from := m.From
	var next, previous int64
	var older bool
	newer := true
	if m.Backward {
		f.HeadOfStream = from == -1
		f.Self = self
		if from == -1 {
			from = p.Last
			f.ETag = c.eTag(p.Last, mediaFeed)
		}
		changes = f.HeadOfStream || from > p.Last
		next = from - count
		previous = min(from, p.Last) + 1
		older = !p.EndOfStream && next >= 0
	} else {
		end := from + count // can overflow, which the next line checks
		changes = end >= from && p.Last+1 < end
		next = from - 1
		previous = min(end-1, p.Last) + 1
		older = next >= 0
		newer = !p.EndOfStream || len(events) > 0
	}

	if older {
		f.Links = append(f.Links, newLink(at(0, "forward"), "last"), newLink(at(next, "backward"), "next"))
	}
	if newer {
		f.Links = append(f.Links, newLink(at(previous, "forward"), "previous"))
	}
	f.Links = append(f.Links, newLink(self+"/metadata", "metadata"))
	return f, changes
}

// updatedTime returns the formatted creation time of events[i], or the zero time if there is no such event.
func updatedTime(events []messages.ResolvedEvent, i int) string {
	if i >= 0 && i < len(events) && events[i].HasEvent {
		return events[i].Event.CreatedTime().Format(timeFormat)
	}
	return time.Time{}.Format(timeFormat)
}

// entries converts events to feed entries, newest first. Set oldestFirst if the input is in the opposite order.
func (c *call) entries(events []messages.ResolvedEvent, oldestFirst bool) []feedEntry {
	embed := c.embed()
	all := make([]feedEntry, len(events))
	for i := range events {
		at := i
		if oldestFirst {
			at = len(events) - 1 - i
		}
		all[at] = c.entry(&events[i], embed, false)
	}
	return all
}

func (c *call) entry(e *messages.ResolvedEvent, embed int, alone bool) feedEntry {
	original, stream, number := &e.Event, e.Event.Stream, e.Event.Number
	out := feedEntry{Author: feedAuthor, Summary: e.Event.Type}
	if e.HasLink {
		original = &e.Link
		stream = e.Link.Stream
		number = e.Link.Number
		out.Summary = core.TypeLink
		if n, target, ok := core.ParseLink(e.Link.Data); ok {
			stream, number = target, n
		}
	}

	if embed > embedContent && e.HasEvent {
		out.richEntry = newRichEntry(e, original, embed)
	}
	wantsContent := alone || embed == embedContent
	if wantsContent && !e.HasLink && e.Event.ContentType == 1 {
		out.Content = newEventValue(&e.Event)
	}

	self := c.url("/streams/" + escaped(stream) + "/" + strconv.FormatInt(number, 10))
	out.Title = strconv.FormatInt(number, 10) + "@" + stream
	out.ID = self
	out.Updated = original.CreatedTime().Format(timeFormat)
	out.Links = []feedLink{newLink(self, "edit"), newLink(self, "alternate")}
	return out
}

// newRichEntry builds the extra fields of a feed entry, with as much detail as the embed level asks for.
func newRichEntry(e *messages.ResolvedEvent, original *messages.EventRecord, embed int) *richEntry {
	r := &richEntry{
		EventID:        e.Event.ID,
		Type:           e.Event.Type,
		Number:         e.Event.Number,
		Stream:         e.Event.Stream,
		IsJSON:         e.Event.ContentType == 1,
		PositionNumber: original.Number,
		PositionStream: original.Stream,
	}
	if embed < embedBody {
		return r
	}

	text := func(b []byte) (*string, bool) {
		s, isObject := string(b), false
		if embed >= embedPretty && firstNonSpace(b) == '{' {
			var pretty []byte
			if pretty, isObject = indentForFeed(b); isObject {
				s = string(pretty)
			}
		}
		return &s, isObject
	}

	if r.IsJSON {
		r.Data, _ = text(e.Event.Data)
	} else if embed == embedTryHarder {
		r.Data, r.IsJSON = text(e.Event.Data)
	}
	if len(e.Event.Metadata) > 0 {
		r.Metadata, _ = text(e.Event.Metadata)
		r.IsMetadata = true
	}
	if e.HasLink {
		r.LinkMetadata, _ = text(e.Link.Metadata)
		r.IsLinkMetadata = len(e.Link.Metadata) > 0
	}
	return r
}

// indentForFeed pretty-prints JSON for a feed. It returns false if b is not JSON or would grow too much, as deeply
// nested JSON does when it is indented.
func indentForFeed(b []byte) (out []byte, ok bool) { return indented(b, 8*len(b)+4096) }

// newEventValue converts an event to its JSON form. JSON data and metadata are inlined. Other content, and JSON that
// cannot be indented, is encoded as a string.
func newEventValue(e *messages.EventRecord) *eventValue {
	value := func(b []byte) json.RawMessage {
		if e.ContentType == 1 && string(b) != "null" {
			if out, ok := indentForFeed(b); ok {
				return out
			}
		}
		text, _ := json.Marshal(string(b)) // marshaling a string cannot fail
		return text
	}
	return &eventValue{e.Stream, e.Number, e.Type, e.ID, value(e.Data), value(e.Metadata)}
}

// description replies with a document that lists the media types in which a stream can be read. Clients get it if they
// ask for it, or if they do not ask for a specific media type.
func (c *call) description(stream string) response {
	type form struct {
		Href  string   `json:"href"`
		Types []string `json:"supportedContentTypes"`
	}
	path := "/streams/" + escaped(stream)
	type links struct {
		Self   form `json:"self"`
		Stream form `json:"stream"`
		Groups any  `json:"streamSubscription,omitempty"` // a []form
	}

	groupForms := c.null
	if known := c.groups.AllStats(stream); len(known) > 0 {
		forms := make([]form, len(known))
		for i := range known {
			forms[i] = form{"/subscriptions/" + escaped(stream) + "/" + known[i].Settings.Group, []string{mediaMessagesXML, mediaMessages}}
		}
		groupForms = forms
	}

	answer := response{status: http.StatusOK, reason: "Description Document", media: mediaDescription, body: dotnet.EncodeIndented(struct {
		Title       string `json:"title"`
		Description string `json:"description"`
		Links       links  `json:"_links"`
	}{
		"Description document for '" + stream + "'",
		"The description document will be presented when no accept header is present or it was requested",
		links{form{path, []string{mediaDescription}}, form{path, []string{"application/atom+xml", mediaFeed}}, groupForms},
	})}

	switch accept := c.Header.Get("Accept"); {
	case accept == "":
		answer.status = http.StatusNotAcceptable
		answer.reason = "We are unable to represent the stream in the format requested."
	case strings.Contains(accept, "*/*"):
		answer.status = http.StatusNotAcceptable
	}
	return answer
}

func (c *call) metadataEvent(number string) response {
	if strings.HasPrefix(c.params[0], store.MetastreamPrefix) {
		return badRequest("Stream must be non-empty string and should not be metastream")
	}
	return c.streamEvent(store.MetastreamPrefix+c.params[0], number)
}

// noEvent is the empty JSON object that is sent when a read of a single event has no event to return.
var noEvent = []byte("{}")

// streamEvent replies with a single event of a stream. number is an event number, or "head" for the latest event.
func (c *call) streamEvent(stream, number string) response {
	m := messages.EventRead{Stream: stream, Number: -1}
	if number != "head" {
		var ok bool
		if m.Number, ok = parseNumber(number); !ok || m.Number < 0 {
			return badRequest("'%s' is not valid event number", number)
		}
	}

	var rejection *response
	if m.ResolveLinks, rejection = c.resolveLinks(); rejection != nil {
		return *rejection
	}
	if _, rejection = c.requireLeader(); rejection != nil {
		return *rejection
	}

	defer c.acquireBuildSlot()()
	r := c.node.Reader(c.user)
	result, found, text := r.ReadEvent(&m)
	switch result {
	case messages.ReadEventError:
		answer := serverError(text)
		answer.body = noEvent
		return answer
	case messages.ReadEventSuccess:
		return c.eventAnswer(&m, found)
	case messages.ReadEventStreamDeleted:
		return response{status: http.StatusGone, reason: "Deleted", media: mediaPlain, body: noEvent}
	case messages.ReadEventAccessDenied:
		return response{status: http.StatusUnauthorized, media: mediaPlain, body: noEvent}
	default:
		return response{status: http.StatusNotFound, media: mediaPlain, body: noEvent}
	}
}

func (c *call) eventAnswer(m *messages.EventRead, found core.Resolved) response {
	e, err := core.DecodeResolved(found.Event, found.Link, new(messages.Names))
	switch {
	case err != nil:
		return serverError(core.TextReadFailed)
	case !e.HasEvent && e.HasLink:
		return response{status: http.StatusNotFound, media: mediaPlain, body: noEvent}
	}

	answer := response{status: http.StatusOK, media: c.media, header: c.cacheHeaders(m.Stream)}
	original := e.Event.Number
	if e.HasLink {
		original = e.Link.Number
	}
	switch {
	case m.Number == -1 && e.HasEvent:
		answer.header = c.revalidateHeaders(original, c.media)
	case m.Number == -1:
		answer.header = neverCached
	}

	switch {
	case !e.HasEvent: // reading the metadata of a stream that has none succeeds without an event
		answer.body = noEvent
	case c.media == mediaFeed:
		entry := c.entry(&e, c.embed(), true)
		answer.body = dotnet.EncodeIndented(c.fillEntryNulls(&entry))
	case c.media == mediaRaw:
		answer.body = e.Event.Data
	case c.media == mediaEvent:
		answer.body = dotnet.EncodeIndented(newEventValue(&e.Event))
	default:
		answer.body = newEventValue(&e.Event).Data
	}
	return answer
}
