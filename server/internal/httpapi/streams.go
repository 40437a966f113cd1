package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// These are the media types that the stream routes accept or produce.
const (
	mediaFeed        = "application/vnd.eventstore.atom+json"
	mediaEvent       = "application/vnd.eventstore.event+json"
	mediaEvents      = "application/vnd.eventstore.events+json"
	mediaDescription = "application/vnd.eventstore.streamdesc+json"
	mediaRaw         = "application/octet-stream"
)

// These are the media types supported for reading pages, reading single events and posting events. EventStoreDB also
// supports XML, but we do not.
var (
	feedMedia  = []string{mediaDescription, mediaFeed, mediaJSON}
	eventMedia = []string{mediaFeed, mediaJSON, mediaEvent, mediaRaw}
	postMedia  = []string{mediaFeed, mediaJSON, mediaEvent, mediaEvents, mediaRaw}
)

// These constants limit the size of posted events, and set the default number of events on a page.
const (
	maxPost      = 16 << 20
	maxPostEvent = 4 << 20 // applies to one event's data and metadata combined
	feedPageSize = 20
)

func (a *api) streamRoutes() []route {
	get := func(path string, offered []string, serve func(*call) response) route {
		return route{method: http.MethodGet, path: path, serve: serve, produces: offered}
	}
	page := func(path string, serve func(*call, pageRequest) response) []route {
		backward := func(c *call) response { return serve(c, c.pageRequest(true)) }
		return []route{
			get(path+"/{from}/{count}", feedMedia, backward),
			get(path+"/{from}/backward/{count}", feedMedia, backward),
			get(path+"/{from}/forward/{count}", feedMedia, func(c *call) response { return serve(c, c.pageRequest(false)) }),
		}
	}

	const stream, metadata, all = "/streams/{stream}", "/streams/{stream}/metadata", "/streams/$all"
	return slices.Concat(
		requiring(onStream(access.Write),
			route{method: http.MethodPost, path: stream, serve: (*call).postEvents, consumes: postMedia},
			route{method: http.MethodPost, path: stream + "/incoming/{id}", serve: (*call).postIdempotently, consumes: []string{mediaFeed, mediaJSON}},
		),
		requiring(onStream(access.Delete), route{method: http.MethodDelete, path: stream, serve: (*call).deleteStream}),
		requiring(onStream(access.Read),
			get(stream, feedMedia, func(c *call) response { return c.streamPage(c.params[0], c.pageRequest(true)) }),
			get(stream+"/{number}", eventMedia, func(c *call) response { return c.streamEvent(c.params[0], c.params[1]) }),
		),
		requiring(onStream(access.Read), page(stream, func(c *call, p pageRequest) response { return c.streamPage(c.params[0], p) })...),
		requiring(onMetadata(access.Write), route{method: http.MethodPost, path: metadata, serve: (*call).postMetadata, consumes: postMedia}),
		requiring(onMetadata(access.Read),
			get(metadata, eventMedia, func(c *call) response { return c.metadataEvent("head") }),
			get(metadata+"/{number}", eventMedia, func(c *call) response { return c.metadataEvent(c.params[1]) }),
		),
		requiring(onMetadata(access.Read), page(metadata, func(c *call, p pageRequest) response { return c.streamPage(store.MetastreamPrefix+c.params[0], p) })...),
		requiring(mayReadAll, get(all, feedMedia, func(c *call) response { return c.allPage(c.pageRequest(true)) })),
		requiring(mayReadAll, page(all, (*call).allPage)...),
	)
}

func badRequest(format string, args ...any) response {
	return response{status: http.StatusBadRequest, reason: fmt.Sprintf(format, args...), reasonInBody: true}
}

// parseNumber parses a decimal integer from a request, and reports whether it is valid.
func parseNumber(text string) (int64, bool) {
	n, err := strconv.ParseInt(text, 10, 64)
	return n, err == nil
}

// Clients use these request headers to pass options to the stream routes.
const (
	headerExpectedVersion = "ES-ExpectedVersion"
	headerEventType       = "ES-EventType"
	headerEventID         = "ES-EventId"
	headerHardDelete      = "ES-HardDelete"
	headerResolveLinks    = "ES-ResolveLinkTos"
	headerRequireMaster   = "ES-RequiresMaster"
	headerRequireLeader   = "ES-RequireLeader" // replaces ES-RequiresMaster from 20.6 on
)

func badHeader(name string) *response {
	return new(badRequest("%s header in wrong format.", name))
}

// boolHeader parses a request header that must be "true" or "false". It returns defaultValue if the header is absent.
func (c *call) boolHeader(name string, defaultValue bool) (value bool, rejection *response) {
	switch text := c.Header.Get(name); {
	case text == "":
		return defaultValue, nil
	case strings.EqualFold(text, "true"):
		return true, nil
	case strings.EqualFold(text, "false"):
		return false, nil
	}
	return false, badHeader(name)
}

// requireLeader reports whether the client asked for the request to be handled only by the leader.
func (c *call) requireLeader() (bool, *response) {
	if c.since(core.Generation20) {
		return c.boolHeader(headerRequireLeader, false)
	}
	return c.boolHeader(headerRequireMaster, false)
}

// resolveLinks reports whether a read should replace links with the events that they point to. Before 20.6, a request
// header decides. From 20.6 on, EventStoreDB always replaces them, so we do too.
func (c *call) resolveLinks() (bool, *response) {
	resolve, rejection := c.boolHeader(headerResolveLinks, true)
	return resolve || c.since(core.Generation20), rejection
}

func (c *call) expectedVersion() (int64, *response) {
	text := c.Header.Get(headerExpectedVersion)
	if text == "" {
		return core.ExpectAny, nil
	}

	n, ok := parseNumber(text)
	if !ok || n < core.ExpectStreamExists {
		return 0, badHeader(headerExpectedVersion)
	}
	return n, nil
}

// eventID parses the ES-EventId request header. It returns the zero UUID if the header is absent.
func (c *call) eventID() (uuid.UUID, *response) {
	text := c.Header.Get(headerEventID)
	if text == "" {
		return uuid.UUID{}, nil
	}

	id, err := uuid.Parse(text)
	if err != nil || id == (uuid.UUID{}) {
		return id, badHeader(headerEventID)
	}
	return id, nil
}

// bodyHasIDs reports whether the request body is a list of events, each with its own ID and type. If not, the body is
// just the data of a single event.
func (c *call) bodyHasIDs() bool { return c.bodyMedia != mediaJSON && c.bodyMedia != mediaRaw }

// postEvents appends the events in the request body to a stream. If the body is just the data of a single event, the
// event's ID and type come from the request headers.
func (c *call) postEvents() response {
	eventType := c.Header.Get(headerEventType)
	if !c.bodyHasIDs() && eventType == "" {
		return badRequest("Must include an event type with the request either in body or as ES-EventType header.")
	}
	id, rejection := c.eventID()
	if rejection != nil {
		return *rejection
	}

	if !c.bodyHasIDs() && id == (uuid.UUID{}) {
		to := c.url(c.URL.EscapedPath() + "/incoming/" + uuid.NewString())
		return response{
			status: http.StatusTemporaryRedirect, media: mediaPlain, header: []string{"Location", to},
			body: []byte("Forwarding to idempotent URI"),
		}
	}

	return c.post(c.params[0], id, eventType)
}

// postIdempotently appends a single event whose ID is in the URL path. Clients that post an event without an ID are
// redirected here, so that a retry uses the same ID.
func (c *call) postIdempotently() response {
	id, err := uuid.Parse(c.params[1])
	if err != nil {
		return badRequest("Invalid request. Unable to parse guid")
	}
	return c.post(c.params[0], id, c.Header.Get(headerEventType))
}

func (c *call) postMetadata() response {
	if strings.HasPrefix(c.params[0], store.MetastreamPrefix) {
		return badRequest("Invalid request. Stream must be non-empty string and should not be metastream")
	}

	id, rejection := c.eventID()
	if rejection != nil {
		return *rejection
	}
	if eventType := c.Header.Get(headerEventType); eventType != "" && eventType != core.TypeMetadata {
		return badRequest("Bad Request. You should not include an event type for metadata.")
	}

	return c.post(store.MetastreamPrefix+c.params[0], id, core.TypeMetadata)
}

// post parses and validates the events in the request body, then appends them to stream.
func (c *call) post(stream string, id uuid.UUID, eventType string) response {
	expected, rejection := c.expectedVersion()
	if rejection != nil {
		return *rejection
	}
	if _, rejection = c.requireLeader(); rejection != nil {
		return *rejection
	}

	body, rejection := c.readBody(maxPost)
	if rejection != nil {
		return *rejection
	}
	if c.bodyMedia != mediaRaw {
		body = bytes.TrimPrefix(body, []byte("\uFEFF")) // some editors add a byte-order mark
		if !utf8.Valid(body) || bytes.IndexByte(body, 0) >= 0 {
			return badRequest("The body is not UTF-8, and JSON has to be. Convert it to UTF-8, or send it as %s.", mediaRaw)
		}
	}

	var events []messages.NewEvent
	if c.bodyHasIDs() {
		events = parseEvents(body)
	} else {
		events = []messages.NewEvent{{ID: id, Type: eventType, Data: body}}
		if c.bodyMedia == mediaJSON {
			events[0].ContentType = 1
		}
	}
	if len(events) == 0 {
		return badRequest("Write request body invalid.")
	}

	limit := c.node.Dialect.MaxAppendEventSize
	for i := range events {
		switch e := &events[i]; {
		case e.ID == uuid.UUID{}:
			return badRequest("Empty eventId provided.")
		case e.Type == "":
			return badRequest("Empty eventType provided.")
		case limit > 0 && limit < maxPostEvent && len(e.Data)+len(e.Metadata) > limit:
			return response{status: http.StatusRequestEntityTooLarge, reason: "Too large events received. Limit is " + strconv.Itoa(limit) + " bytes."}
		case len(e.Data)+len(e.Metadata) > maxPostEvent:
			return response{status: http.StatusRequestEntityTooLarge, reason: "Too large events received. Limit is 4mb"}
		}
	}

	return c.write(&messages.Append{Stream: stream, Expected: expected, Events: events})
}

// write performs an append if the user is allowed to, and converts the result to an HTTP response.
func (c *call) write(m *messages.Append) response {
	if !c.dialect.ValidWrite(m) {
		return response{status: http.StatusInternalServerError}
	}
	if !c.node.Access.Allowed(c.user, m.Stream, access.Write) {
		return denied
	}

	a, err := c.node.Write(m)
	switch {
	case err != nil:
		return response{status: http.StatusServiceUnavailable}
	case a.Result == messages.Success:
		to := c.url("/streams/" + escaped(m.Stream) + "/" + strconv.FormatInt(a.First, 10))
		return response{status: http.StatusCreated, media: mediaPlain, header: []string{"Location", to}}
	}

	answer := writeFailure(a.Result)
	if a.Result == messages.WrongExpectedVersion {
		answer.header = []string{"Es-Currentversion", strconv.FormatInt(a.CurrentVersion, 10)}
	}
	return answer
}

var denied = response{status: http.StatusUnauthorized, media: mediaPlain}

// writeFailure converts the result of a failed append or delete to an HTTP response.
func writeFailure(result messages.OperationResult) response {
	switch result {
	case messages.WrongExpectedVersion:
		return response{status: http.StatusBadRequest, reason: "Wrong expected EventNumber", media: mediaPlain}
	case messages.StreamDeleted:
		return response{status: http.StatusGone, reason: "Stream deleted", media: mediaPlain}
	case messages.AccessDenied:
		return denied
	default:
		return response{status: http.StatusInternalServerError, media: mediaPlain}
	}
}

func (c *call) deleteStream() response {
	stream := c.params[0]
	expected, rejection := c.expectedVersion()
	if rejection != nil {
		return *rejection
	}
	if _, rejection = c.requireLeader(); rejection != nil {
		return *rejection
	}
	hard, rejection := c.boolHeader(headerHardDelete, false)
	switch {
	case rejection != nil:
		return *rejection
	case expected < core.ExpectAny:
		return response{status: http.StatusInternalServerError}
	case !c.node.Access.Allowed(c.user, stream, access.Delete):
		return denied
	}

	a, err := c.node.DeleteStream(stream, expected, hard)
	switch {
	case err != nil:
		return response{status: http.StatusServiceUnavailable}
	case a.Result == messages.Success:
		return response{status: http.StatusNoContent, reason: "Stream deleted", media: mediaPlain}
	}

	failure := writeFailure(a.Result)
	if a.Result == messages.WrongExpectedVersion && c.since(core.Generation2110) {
		failure.header = []string{"Es-Currentversion", strconv.FormatInt(a.CurrentVersion, 10)}
	}
	return failure
}

// parseEvents parses a JSON array of events from a request body. It returns nil if the body is invalid or too large.
func parseEvents(body []byte) []messages.NewEvent {
	var batch []struct {
		EventID        uuid.UUID `json:"eventId"`
		EventType      string    `json:"eventType"`
		Data, Metadata json.RawMessage
	}
	if json.Unmarshal(body, &batch) != nil {
		return nil
	}

	// JSON is stored indented, which can make it much larger than the request. Limit the total size after indenting.
	left := 2 * maxPost
	events := make([]messages.NewEvent, len(batch))
	for i := range batch {
		data, dataIsJSON := eventBytes(batch[i].Data, left)
		left -= len(data)
		metadata, metadataIsJSON := eventBytes(batch[i].Metadata, left)
		left -= len(metadata)
		if left < 0 {
			return nil
		}

		events[i] = messages.NewEvent{ID: batch[i].EventID, Type: batch[i].EventType, Data: data, Metadata: metadata}
		if dataIsJSON || metadataIsJSON {
			events[i].ContentType = 1
		}
	}
	return events
}

// eventBytes converts the data or metadata of a posted event to the bytes to store. A JSON object or array is indented,
// even if it was sent inside a string. Other strings are stored as text, and anything else is dropped.
//
// The argument "left" is a size limit. A longer result may have been cut short, so the caller must reject it.
func eventBytes(value json.RawMessage, left int) (b []byte, isJSON bool) {
	if len(value) == 0 {
		return nil, false
	}

	switch value[0] {
	case '{', '[':
		b, _ = indented(value, left)
		return b, true
	case '"':
		var text string
		if json.Unmarshal(value, &text) != nil {
			return nil, false
		}
		if first := firstNonSpace([]byte(text)); (first == '{' || first == '[') && json.Valid([]byte(text)) {
			b, _ = indented([]byte(text), left)
			return b, true
		}
		return []byte(text), false
	}
	return nil, false
}

// pageRequest describes the page of events that a client asked for.
type pageRequest struct {
	from, count string // taken from the URL path; empty if the path does not have them
	backward    bool
}

func (c *call) pageRequest(backward bool) pageRequest {
	p := pageRequest{backward: backward}
	if n := strings.Count(c.URL.EscapedPath(), "/"); n >= 4 && len(c.params) >= 2 {
		p.from = c.params[len(c.params)-2]
		p.count = c.params[len(c.params)-1]
	}
	return p
}

// startsAtHead reports whether the client asked for the newest events, instead of giving a position to start from.
func (p *pageRequest) startsAtHead() bool {
	namesHead := p.from == "head" && p.backward
	return p.from == "" || namesHead
}

// size returns the number of events that the client asked for, and whether that number is valid.
func (p *pageRequest) size() (int32, bool) {
	if p.count == "" {
		return feedPageSize, true
	}
	n, ok := parseNumber(p.count)
	return int32(n), ok && n > 0 && n <= math.MaxInt32
}
