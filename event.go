package eventstore

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
)

// AllStreams is the name of a stream that has the events of all streams, in the order of the log. Do not confuse it
// with Any, which is an ExpectedVersion.
const AllStreams = "$all"

// EventData is an event to be written.
type EventData struct {
	ID             uuid.UUID // if it is zero, the client makes an id and uses it for all attempts
	Type           string    // must not be empty
	JSON           bool      // says that Data is JSON. Data is not validated
	Data, Metadata []byte

	err  error   // from JSONEvent or WithMetadata
	made *madeID // from WithNewID
}

// JSONEvent returns an event with a new id and with v, encoded as JSON, as its data. If v cannot be encoded, the append
// of the event returns the error, which matches ErrArgument.
func JSONEvent(eventType string, v any) EventData {
	data, err := json.Marshal(v)
	if err != nil {
		err = argument("encode event %q as JSON: %w", eventType, err)
	}
	return EventData{Type: eventType, JSON: true, Data: data, err: err}.WithNewID()
}

// WithMetadata returns the event with v, encoded as JSON, as its metadata. The projections of the server use the keys
// $correlationId and $causationId.
func (e EventData) WithMetadata(v any) EventData {
	metadata, err := json.Marshal(v)
	if err != nil && e.err == nil {
		e.err = argument("encode the metadata of event %q as JSON: %w", e.Type, err)
	}
	e.Metadata = metadata
	return e
}

// WithError returns the event with an error. The append of the event returns it and stores nothing. So a function that
// makes events needs no second result. The first error is kept.
func (e EventData) WithError(err error) EventData {
	if e.err == nil {
		e.err = err
	}
	return e
}

// Err returns the error of JSONEvent, WithMetadata or WithError. The append of the event would return it.
func (e *EventData) Err() error { return e.err }

// Event is a stored event.
type Event struct {
	Stream         string
	Number         int64 // the event number in its stream. The first event has 0
	ID             uuid.UUID
	Type           string
	JSON           bool
	Data, Metadata []byte    // they share memory with the other events of the page; see ResolvedEvent.Clone
	Created        time.Time // in UTC, with a precision of 100 ns
}

// Decode decodes the data of the event from JSON into v.
func (e *Event) Decode(v any) error {
	if err := json.Unmarshal(e.Data, v); err != nil {
		return fmt.Errorf("decode %s %d@%s: %w", e.Type, e.Number, e.Stream, err)
	}
	return nil
}

// Version returns the expected version for an Append to the stream of this event. The append fails if the stream has
// newer events.
func (e *Event) Version() ExpectedVersion { return ExpectedVersion(e.Number) }

// ResolvedEvent is the result of reading an event: the event itself, or a link and the event that it points to.
type ResolvedEvent struct {
	Event    *Event   // the event, or the target of the link. nil if the link was not resolved
	Link     *Event   // nil if the event was read without a link
	Position Position // in the log. Over TCP, it is zero for the stored events of a stream, and for groups
	All      bool     // read from AllStreams, so that the checkpoint is the position
}

// Original returns the event that is in the stream that was read: the link if there is one, and the event otherwise.
// Checkpoints and acknowledgements refer to it.
func (r ResolvedEvent) Original() *Event {
	if r.Link != nil {
		return r.Link
	}
	return r.Event
}

// Version returns the expected version for an Append to the stream that was read. The append fails if the stream has
// newer events.
func (r ResolvedEvent) Version() ExpectedVersion { return r.Original().Version() }

// Checkpoint returns the checkpoint after this event. A program that has handled the event continues there.
func (r ResolvedEvent) Checkpoint() Checkpoint {
	if r.All {
		return AfterPosition(r.Position)
	}
	return After(r.Original().Number)
}

// StreamKey returns what follows the category in the name of the event's stream: "7" for account-7, and "eu-7" for
// account-eu-7. That is the key of package eventsrc. It is empty if the name has no hyphen. For a link it is the key of the
// target, also if the target was deleted.
//
// The result shares memory with the other events of the page. Use strings.Clone if you keep it for long.
func (r ResolvedEvent) StreamKey() string {
	var stream string
	switch {
	case r.Event != nil:
		stream = r.Event.Stream
	case r.Link != nil:
		_, stream, _ = strings.Cut(string(r.Link.Data), "@")
	}
	_, key, _ := strings.Cut(stream, "-")
	return key
}

// Clone returns a copy that does not share memory with other events. Keep copies when you need few events of a page,
// because each event keeps the memory of the whole page.
func (r ResolvedEvent) Clone() ResolvedEvent {
	r.Event, r.Link = r.Event.clone(), r.Link.clone()
	return r
}

func (e *Event) clone() *Event {
	if e == nil {
		return nil
	}
	c := *e
	c.Stream, c.Type = strings.Clone(e.Stream), strings.Clone(e.Type)
	c.Data, c.Metadata = slices.Clone(e.Data), slices.Clone(e.Metadata)
	return &c
}

// DecodeEvent converts an event from package messages. The result shares Data and Metadata with r.
func DecodeEvent(r *messages.ResolvedEvent) ResolvedEvent {
	var e ResolvedEvent
	s := slab{chunk: 1}
	s.decode(r, &e)
	return e
}

// EventDecoder converts many events from package messages. It allocates memory for 30 events at a time (4 KiB). The
// zero value is ready for use. An EventDecoder is not safe for concurrent use.
type EventDecoder struct{ slab slab }

// Decode converts an event. The result shares Data and Metadata with r.
func (d *EventDecoder) Decode(r *messages.ResolvedEvent) ResolvedEvent {
	var e ResolvedEvent
	d.slab.chunk = 30
	d.slab.decode(r, &e)
	return e
}

// Lend is Decode without an allocation. The result, with everything that it points to, is valid until the next call.
func (d *EventDecoder) Lend(r *messages.ResolvedEvent) ResolvedEvent {
	var e ResolvedEvent
	d.slab.chunk = 2
	d.slab.events = d.slab.events[:0]
	d.slab.decode(r, &e)
	return e
}

// slab allocates memory for several events at a time.
type slab struct {
	events []Event
	chunk  int // how many events at a time
}

// decode converts r into e. It does not return a ResolvedEvent, because that is too large for the registers of the
// processor.
func (s *slab) decode(r *messages.ResolvedEvent, e *ResolvedEvent) {
	e.Event, e.Link, e.All = nil, nil, false
	e.Position.Commit, e.Position.Prepare = r.Commit, r.Prepare
	if r.HasEvent {
		e.Event = s.add(&r.Event)
	}
	if r.HasLink {
		e.Link = s.add(&r.Link)
	}
}

func (s *slab) add(r *messages.EventRecord) *Event {
	if len(s.events) == cap(s.events) {
		s.events = make([]Event, 0, s.chunk) // append would move the events, to which the caller has pointers
	}
	s.events = s.events[:len(s.events)+1]
	e := &s.events[len(s.events)-1]
	e.Stream, e.Number, e.ID, e.Type, e.JSON = r.Stream, r.Number, r.ID, r.Type, r.ContentType == 1
	e.Data, e.Metadata, e.Created = r.Data, r.Metadata, r.CreatedTime()
	return e
}

// empty reports whether there is neither an event nor a link. Servers send such records for events that do not exist.
func (r *ResolvedEvent) empty() bool {
	o := r.Link
	if o == nil {
		o = r.Event
	}
	return o == nil || o.Stream == "" && o.Type == ""
}
