package projections

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// id identifies one of the system projections.
type id int

const (
	byStream        id = iota // $streams links to the first event of every stream
	byCategory                // $by_category links to the events of each category
	categoryStreams           // $stream_by_category lists the streams of each category
	byType                    // $by_event_type links to the events of each type
	byCorrelation             // $by_correlation_id links to the events with each correlation ID; since 5.0
	projectionsCount
)

// projection describes the streams and links that a system projection writes.
type projection struct {
	name   string
	prefix string // the common prefix of the index streams' names; for $streams, the whole name
	typ    string // the event type of the links
	// Every link's metadata begins with a fixed prefix, whose number tells which projection wrote it. EventStoreDB 5.0
	// changed some of the numbers, so the newer prefix is for 5.0 and later.
	metadataPrefix, newerMetadataPrefix string
}

// projections lists the system projections in the same order as EventStoreDB.
var projections = [projectionsCount]projection{
	byStream:        {"$streams", "$streams", core.TypeLink, `{"$v":"1:`, `{"$v":"1:`},
	byCategory:      {"$by_category", "$ce-", core.TypeLink, `{"$v":"2:`, `{"$v":"3:`},
	categoryStreams: {"$stream_by_category", "$category-", typeStreamReference, `{"$v":"3:`, `{"$v":"2:`},
	byType:          {"$by_event_type", "$et-", core.TypeLink, `{"$v":"4:`, `{"$v":"4:`},
	byCorrelation:   {"$by_correlation_id", "$bc-", core.TypeLink, `{"$v":"5:`, `{"$v":"5:`},
}

// has reports whether a projection exists in the EventStoreDB version that the server emulates.
func (p *Projector) has(id id) bool { return id != byCorrelation || p.isNewer() }

func (p *Projector) isNewer() bool { return p.node.Dialect.Generation >= core.Generation50 }

const (
	// typeStreamReference is the type of an event whose data is the name of a stream.
	typeStreamReference = "$@"
	// typeDeleted is the event type under which stream deletions are indexed, so they appear in $et-$deleted.
	typeDeleted = "$deleted"
)

// source describes an event that is being indexed, with everything needed to build its links.
type source struct {
	record      *store.Record // the record as it appears in the log; it may itself be a link
	event       *store.Record // the record itself or, for a link, its target; nil if the target is missing
	owner       string        // the record's stream or, for stream metadata, the stream that it describes
	deletes     bool          // true if the event records the deletion of a stream
	correlation string        // the $correlationId from the event's metadata, or ""
}

// isIndexed reports whether a record is eligible for indexing. Events of user streams and of their metadata streams are
// eligible, and events of system streams are not.
func isIndexed(r *store.Record) bool {
	return r.Kind == store.Event && !strings.HasPrefix(strings.TrimPrefix(r.Stream, store.MetastreamPrefix), "$")
}

// index runs the system projections on one log record, and adds the resulting link events to the pending write.
func (p *Projector) index(r *store.Record) error {
	if !isIndexed(r) {
		return nil
	}

	owner, isMeta := strings.CutPrefix(r.Stream, store.MetastreamPrefix)
	s := source{record: r, event: r, owner: owner}
	if p.node.Dialect.IsLink(r) {
		target, ok, err := p.follow(r)
		if err != nil || !ok {
			return err
		}
		s.event = target
	}

	if s.event != nil {
		var ok bool
		if s.deletes, ok = isDelete(p.node.Dialect, s.event, isMeta); !ok {
			return nil
		}
		s.correlation = correlationOf(p.node.Dialect, s.event)
	}

	p.link(&s)
	return nil
}

// follow returns the event that the link r points to, or nil if there is no such event.
//
// ok is false if r must be skipped: it points into a missing or deleted stream, or r's metadata is not a JSON object.
func (p *Projector) follow(r *store.Record) (target *store.Record, ok bool, err error) {
	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil {
		return nil, false, err
	}
	if len(e.Metadata) > 0 {
		r := p.node.Dialect.JSON(dotnet.NewTextReader(e.Metadata))
		if !r.SkipValue() || r.Kind != dotnet.ObjectEnd {
			return nil, false, nil
		}
	}

	number, stream, ok := core.ParseLink(e.Data)
	if !ok || number < -1 {
		return nil, true, nil
	}

	// Read the target as of the link's commit. Otherwise, the result would depend on how far behind the projector is.
	v := p.node.View()
	v.At = r.Commit
	result, target, err := v.Event(stream, number)
	if errors.As(err, new(core.ReadError)) {
		err = nil
	}
	return target, result != messages.ReadEventNoStream && result != messages.ReadEventStreamDeleted, err
}

// isDelete reports whether an event marks a stream as deleted, either as a tombstone or as soft-delete metadata. If the
// event holds invalid stream metadata, ok is false and the caller must skip it, as EventStoreDB does.
func isDelete(d *core.Rules, r *store.Record, isMeta bool) (deletes, ok bool) {
	if !isMeta {
		return r.Type == core.TypeStreamDeleted, true
	}
	if r.Type != core.TypeMetadata {
		return false, true
	}

	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil {
		return false, false
	}
	e.ContentType = 1 // parse the metadata as JSON even if the event is not flagged as JSON
	m := d.ParseMetadata(&e)
	return m.TruncateBefore == d.SoftDeleteNumber(), m != core.NoMetadata
}

// link adds an event's links to the current batch, at most one for each projection.
func (p *Projector) link(s *source) {
	r, e := s.record, s.event
	for id := range projectionsCount {
		if p.wants(id, r) {
			p.seen[id]++
		}
	}

	if r.Number == 0 {
		p.add(byStream, "", "", s, func(b []byte) []byte { return appendLinkData(b, 0, r.Stream) })
	}
	if category := categoryOf(r.Stream); category != "" && r.Number == 0 {
		p.add(categoryStreams, category, "", s, func(b []byte) []byte { return append(b, r.Stream...) })
	}

	origin := r.Stream
	if s.deletes {
		origin = s.owner
	}
	if category := categoryOf(origin); category != "" {
		p.add(byCategory, category, origin, s, func(b []byte) []byte {
			switch {
			case e == nil:
				return append(b, "-1@"...)
			case e.Type == core.TypeLink: // e has the link type itself, so point to whatever e points to
				return append(b, core.EventData(e.Encoded)...)
			default:
				return appendLinkData(b, e.Number, e.Stream)
			}
		})
	}

	if r.Type != core.TypeLink {
		typ := r.Type
		if s.deletes {
			typ = typeDeleted
		}
		// Link to the event under its type. For an event in a metadata stream, such as $$orders, the link names orders.
		p.add(byType, typ, "", s, func(b []byte) []byte { return appendLinkData(b, r.Number, s.owner) })
	}

	// Index the event by its correlation ID, unless r is merely a link to an event outside r's own stream.
	if e != nil && e.Stream == r.Stream && e.Type != core.TypeLink && p.wants(byCorrelation, r) {
		if correlation, ok := correlationToIndex(p.node.Dialect, e); ok {
			p.add(byCorrelation, correlation, "", s, func(b []byte) []byte { return appendLinkData(b, e.Number, e.Stream) })
		}
	}
}

// categoryOf returns the category of a stream: the part of its name before the first dash, or "".
func categoryOf(stream string) string {
	if dash := strings.IndexByte(stream, '-'); dash > 0 && stream[0] != '$' {
		return stream[:dash]
	}
	return ""
}

func appendLinkData(b []byte, number int64, stream string) []byte {
	b = strconv.AppendInt(b, number, 10)
	b = append(b, '@')
	return append(b, stream...)
}

// add queues one link event for writing, unless the projection is stopped or has already handled the source event. The
// link goes to the projection's stream for name, such as $ce-orders for "orders". The data callback appends the link's
// body to a buffer. origin, if set, is the stream name to record in the link's "$o" metadata field.
func (p *Projector) add(id id, name, origin string, s *source, data func([]byte) []byte) {
	if !p.wants(id, s.record) {
		return
	}

	b := p.batch.buf
	start := len(b)
	b = data(b)
	end := len(b)

	// The metadata starts with "$v":"PROJECTION:EPOCH:VERSION:FORMAT", as on EventStoreDB.
	if p.isNewer() {
		b = append(b, projections[id].newerMetadataPrefix...)
	} else {
		b = append(b, projections[id].metadataPrefix...)
	}
	epoch := p.switches[id].epoch
	b = append(strconv.AppendInt(b, epoch, 10), ':')
	b = append(strconv.AppendInt(b, max(epoch, 1), 10), ':')
	if p.node.Dialect.Generation >= core.Generation20 {
		b = append(b, '4')
	} else {
		b = append(b, '3')
	}

	b = append(b, `","$c":`...)
	b = strconv.AppendInt(b, s.record.Commit, 10)
	b = append(b, `,"$p":`...)
	b = strconv.AppendInt(b, s.record.Prepare, 10)

	if origin != "" {
		b = append(b, `,"$o":`...)
		b = dotnet.AppendQuoted(b, origin)
	}
	if s.deletes && (id == byCategory || id == byType) {
		b = append(b, `,"$deleted":-1`...)
	}
	if id == byCorrelation {
		b = append(b, `,"$eventTimestamp":"`...)
		created := messages.EventRecord{Created: s.record.Created}
		b = created.CreatedTime().AppendFormat(b, "2006-01-02T15:04:05.000000Z")
		b = append(b, '"')
	}
	if s.event != nil {
		b = append(b, `,"$causedBy":"`...)
		b = appendUUID(b, s.event.ID)
		b = append(b, '"')
	}
	if s.correlation != "" {
		b = append(b, `,"$correlationId":`...)
		b = dotnet.AppendQuoted(b, s.correlation)
	}
	b = append(b, '}')

	p.batch.buf = b
	p.batch.Links = append(p.batch.Links, core.Link{
		Stream:   p.names.of(id, name),
		Type:     projections[id].typ,
		Data:     b[start:end:end],
		Metadata: b[end:len(b):len(b)],
		Epoch:    epoch,
	})
}

func appendUUID(b []byte, id uuid.UUID) []byte {
	b = hex.AppendEncode(b, id[:4])
	for i := 4; i < 10; i += 2 {
		b = hex.AppendEncode(append(b, '-'), id[i:i+2])
	}
	return hex.AppendEncode(append(b, '-'), id[10:])
}

// correlationKey is the key of the correlation id in the metadata of an event.
const correlationKey = "$correlationId"

// correlationToIndex returns the correlation ID under which $by_correlation_id indexes an event. The event's metadata
// must be a JSON object, but the event does not have to be flagged as JSON.
func correlationToIndex(d *core.Rules, r *store.Record) (correlation string, ok bool) {
	if !bytes.Contains(r.Encoded, []byte(correlationKey)) {
		return "", false
	}

	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil {
		return "", false
	}
	m := d.JSON(dotnet.NewTextReader(e.Metadata))
	if !m.Is(dotnet.Object) {
		return "", false
	}

	// If the key appears more than once, the last value wins.
	for m.Is(dotnet.Member) {
		if m.Text != correlationKey {
			if !m.SkipValue() {
				return "", false
			}
			continue
		}

		correlation = m.ReadText()
		switch m.Kind {
		case dotnet.Text, dotnet.Integer, dotnet.Number, dotnet.Boolean:
			ok = true
		case dotnet.Nothing:
			return "", false
		default:
			ok = false
		}
	}
	return correlation, ok && m.Kind == dotnet.ObjectEnd && m.Ends()
}

// correlationOf returns the $correlationId in an event's metadata, or "". The value is copied into the event's links.
func correlationOf(d *core.Rules, r *store.Record) string {
	if !bytes.Contains(r.Encoded, []byte(correlationKey)) {
		return ""
	}

	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil || e.ContentType != 1 {
		return ""
	}
	m := d.JSON(dotnet.NewTextReader(e.Metadata))
	if !m.Is(dotnet.Object) {
		return ""
	}

	// If the key appears more than once, the first value wins.
	for m.Is(dotnet.Member) {
		if m.Text == correlationKey {
			return m.ReadText()
		}
		if !m.SkipValue() {
			return ""
		}
	}
	return ""
}

// writtenLink describes a link event that a system projection wrote earlier, as read back from the log.
type writtenLink struct {
	by    id
	epoch int64
	cause store.Position // the position of the event that the link indexes
	// newer is true if the link was certainly written while we emulated version 5.0 or later. That matters because only
	// those versions run the $by_correlation_id projection.
	newer bool
}

// asLink parses a log record as a link written by a system projection. It returns false for any other record.
func asLink(r *store.Record) (link writtenLink, ok bool) {
	for i := range projections {
		p := &projections[i]
		if r.Kind != store.Event || r.Type != p.typ || !strings.HasPrefix(r.Stream, p.prefix) {
			continue
		}

		// Check the metadata to confirm that a projection wrote this event. Users can write to the same streams.
		var e messages.EventRecord
		var m struct {
			Commit  *int64 `json:"$c"`
			Prepare *int64 `json:"$p"`
		}
		if e.Decode(r.Encoded, nil) != nil {
			continue
		}

		older, newer := bytes.HasPrefix(e.Metadata, []byte(p.metadataPrefix)), bytes.HasPrefix(e.Metadata, []byte(p.newerMetadataPrefix))
		epoch, stamped := core.LinkEpoch(e.Metadata)
		hasVersion := (older || newer) && stamped
		if hasVersion && json.Unmarshal(e.Metadata, &m) == nil && m.Commit != nil && m.Prepare != nil && *m.Commit < r.Commit {
			cause := store.Position{Commit: *m.Commit, Prepare: *m.Prepare}
			return writtenLink{id(i), epoch, cause, !older || id(i) == byCorrelation}, true
		}
	}
	return writtenLink{}, false
}
