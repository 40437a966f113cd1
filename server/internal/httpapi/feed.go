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

// feed is a page of events in the Atom format of a real server. The values of type any may be missing. call.complete
// makes them null where a version has null.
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

// feedEntry is an event, on a page or alone.
type feedEntry struct {
	*richEntry
	Title   string     `json:"title"`
	ID      string     `json:"id"`
	Updated string     `json:"updated"`
	Author  author     `json:"author"`
	Summary string     `json:"summary"`
	Retries any        `json:"retryCount,omitempty"` // how often a group has delivered the message before, from 20.6 on
	Content any        `json:"content,omitempty"`    // an *eventValue
	Links   []feedLink `json:"links"`
}

// richEntry has the fields that ?embed=rich and higher values add to an entry.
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
	IsRedacted     any       `json:"isRedacted,omitempty"` // from 23.10 on
	PositionNumber int64     `json:"positionEventNumber"`
	PositionStream string    `json:"positionStreamId"`
}

// eventValue is an event with its data as JSON values.
type eventValue struct {
	Stream   string          `json:"eventStreamId"`
	Number   int64           `json:"eventNumber"`
	Type     string          `json:"eventType"`
	ID       uuid.UUID       `json:"eventId"`
	Data     json.RawMessage `json:"data"`
	Metadata json.RawMessage `json:"metadata"`
}

// The values of ?embed=, which say how much of each event a page has.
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
	if ok := p.from == "" || p.from == "head" && p.backward; !ok {
		if m.From, ok = parseNumber(p.from); !ok || m.From < 0 {
			return badRequest("'%s' is not valid event number", p.from)
		}
	}
	var ok bool
	if m.Count, ok = p.size(); !ok {
		return badRequest("'%s' is not valid count. Should be positive integer", p.count)
	}
	var refusal *response
	if m.ResolveLinks, refusal = c.resolveLinks(); refusal == nil {
		_, refusal = c.requireLeader()
	}
	if refusal != nil {
		return *refusal
	}
	defer c.build()()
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
	return response{status: http.StatusOK, media: c.media, header: header, body: dotnet.EncodeIndented(c.complete(f))}
}

// readFailure returns the reply to a read that failed.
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

// streamFeed returns the feed of a page, and whether the page may change later.
func (c *call) streamFeed(m *messages.StreamRead, p *messages.StreamPage, events []messages.ResolvedEvent) (f *feed, changes bool) {
	self := c.url("/streams/" + escaped(m.Stream))
	f = &feed{
		Title: "Event stream '" + m.Stream + "'", ID: self, Stream: m.Stream, Author: feedAuthor, Updated: updatedTime(events, 0),
		Entries: c.entries(events, !m.Backward), HeadOfStream: p.EndOfStream,
	}
	count := int64(m.Count)
	at := func(from int64, way string) string {
		return self + "/" + strconv.FormatInt(from, 10) + "/" + way + "/" + strconv.FormatInt(count, 10)
	}
	f.Links = []feedLink{newLink(self, "self"), newLink(self+"/head/backward/"+strconv.FormatInt(count, 10), "first")}
	from := m.From
	var next, previous int64
	var older bool
	newer := true
	if m.Backward {
		f.HeadOfStream, f.Self = from == -1, self
		if from == -1 {
			from = p.Last
			f.ETag = c.eTag(p.Last, mediaFeed)
		}
		changes = f.HeadOfStream || from > p.Last
		next, previous = from-count, min(from, p.Last)+1
		older = !p.EndOfStream && next >= 0
	} else {
		end := from + count // it may overflow
		changes = end >= from && p.Last+1 < end
		next, previous = from-1, min(end-1, p.Last)+1
		older, newer = next >= 0, !p.EndOfStream || len(events) > 0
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

// updatedTime returns the creation time of an event of a page, or the year 1 if there is no such event.
func updatedTime(events []messages.ResolvedEvent, i int) string {
	if i >= 0 && i < len(events) && events[i].HasEvent {
		return events[i].Event.CreatedTime().Format(timeFormat)
	}
	return time.Time{}.Format(timeFormat)
}

// entries returns the entries of a page, the newest event first.
func (c *call) entries(events []messages.ResolvedEvent, turned bool) []feedEntry {
	embed := c.embed()
	all := make([]feedEntry, len(events))
	for i := range events {
		at := i
		if turned {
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
		original, stream, number, out.Summary = &e.Link, e.Link.Stream, e.Link.Number, core.TypeLink
		if n, target, ok := core.ParseLink(e.Link.Data); ok {
			stream, number = target, n
		}
	}
	if embed > embedContent && e.HasEvent {
		out.richEntry = newRichEntry(e, original, embed)
	}
	if (alone || embed == embedContent) && !e.HasLink && e.Event.ContentType == 1 {
		out.Content = newEventValue(&e.Event)
	}
	self := c.url("/streams/" + escaped(stream) + "/" + strconv.FormatInt(number, 10))
	out.Title, out.ID = strconv.FormatInt(number, 10)+"@"+stream, self
	out.Updated = original.CreatedTime().Format(timeFormat)
	out.Links = []feedLink{newLink(self, "edit"), newLink(self, "alternate")}
	return out
}

// newRichEntry returns the fields that embed adds to an entry.
func newRichEntry(e *messages.ResolvedEvent, original *messages.EventRecord, embed int) *richEntry {
	r := &richEntry{
		EventID: e.Event.ID, Type: e.Event.Type, Number: e.Event.Number, Stream: e.Event.Stream, IsJSON: e.Event.ContentType == 1,
		PositionNumber: original.Number, PositionStream: original.Stream,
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

// indentForFeed indents JSON like a real server. It fails if the result would be much longer, because deeply nested
// JSON gets many spaces.
func indentForFeed(b []byte) (out []byte, ok bool) { return indented(b, 8*len(b)+4096) }

// newEventValue returns an event with JSON data as values. Other data, and JSON that cannot be indented, become a
// string.
func newEventValue(e *messages.EventRecord) *eventValue {
	value := func(b []byte) json.RawMessage {
		if e.ContentType == 1 && string(b) != "null" {
			if out, ok := indentForFeed(b); ok {
				return out
			}
		}
		text, _ := json.Marshal(string(b)) // a string cannot fail
		return text
	}
	return &eventValue{e.Stream, e.Number, e.Type, e.ID, value(e.Data), value(e.Metadata)}
}

// description replies with the media types of a stream, to requests that accept none of them.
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
		answer.status, answer.reason = http.StatusNotAcceptable, "We are unable to represent the stream in the format requested."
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

// noEvent is the body of replies without an event.
var noEvent = []byte("{}")

// streamEvent replies with one event: by its number, or the last one for "head".
func (c *call) streamEvent(stream, number string) response {
	m := messages.EventRead{Stream: stream, Number: -1}
	if number != "head" {
		var ok bool
		if m.Number, ok = parseNumber(number); !ok || m.Number < 0 {
			return badRequest("'%s' is not valid event number", number)
		}
	}
	var refusal *response
	if m.ResolveLinks, refusal = c.resolveLinks(); refusal == nil {
		_, refusal = c.requireLeader()
	}
	if refusal != nil {
		return *refusal
	}
	defer c.build()()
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
	case !e.HasEvent: // for missing metadata, a read reports success without an event
		answer.body = noEvent
	case c.media == mediaFeed:
		entry := c.entry(&e, c.embed(), true)
		answer.body = dotnet.EncodeIndented(c.completeEntry(&entry))
	case c.media == mediaRaw:
		answer.body = e.Event.Data
	case c.media == mediaEvent:
		answer.body = dotnet.EncodeIndented(newEventValue(&e.Event))
	default:
		answer.body = newEventValue(&e.Event).Data
	}
	return answer
}
