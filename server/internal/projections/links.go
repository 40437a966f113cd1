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

// id is a system projection.
type id int

const (
	byStream        id = iota // $streams has the first event of each stream
	byCategory                // $by_category has the events of each category
	categoryStreams           // $stream_by_category has the streams of each category
	byType                    // $by_event_type has the events of each type
	byCorrelation             // $by_correlation_id has the events with each correlation id; from 5.0 on
	projectionsCount
)

// projection describes the links of a system projection.
type projection struct {
	name   string
	prefix string // of the index streams; for $streams it is the complete name
	typ    string // the type of the links
	// The beginning of their metadata: $v with the number of the projection. The epoch, the version of the projection and
	// that of the format follow. From 5.0 on some numbers are different.
	start, newerStart string
}

// projections has the system projections in the order of a real server.
var projections = [projectionsCount]projection{
	byStream:        {"$streams", "$streams", core.TypeLink, `{"$v":"1:`, `{"$v":"1:`},
	byCategory:      {"$by_category", "$ce-", core.TypeLink, `{"$v":"2:`, `{"$v":"3:`},
	categoryStreams: {"$stream_by_category", "$category-", typeStreamReference, `{"$v":"3:`, `{"$v":"2:`},
	byType:          {"$by_event_type", "$et-", core.TypeLink, `{"$v":"4:`, `{"$v":"4:`},
	byCorrelation:   {"$by_correlation_id", "$bc-", core.TypeLink, `{"$v":"5:`, `{"$v":"5:`},
}

// has reports whether servers of the dialect have a projection.
func (p *Projector) has(id id) bool { return id != byCorrelation || p.isNewer() }

func (p *Projector) isNewer() bool { return p.node.Dialect.Generation >= core.Generation50 }

const (
	// typeStreamReference is the type of events that name a stream.
	typeStreamReference = "$@"
	// typeDeleted is the type under which $et- has events that delete a stream.
	typeDeleted = "$deleted"
)

// source is an event that gets links.
type source struct {
	record      *store.Record // the event, or the link to it
	event       *store.Record // the event, or the target of the link; nil if there is none
	owner       string        // the stream; for metadata, the stream that they belong to
	deletes     bool          // the event deletes the owner
	correlation string        // $correlationId in its metadata
}

// isIndexed reports whether a record may get links. Events of system streams get none. The metadata of user streams do.
func isIndexed(r *store.Record) bool {
	return r.Kind == store.Event && !strings.HasPrefix(strings.TrimPrefix(r.Stream, store.MetastreamPrefix), "$")
}

// index adds the links for a record to the batch.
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

// follow returns the target of a link, nil if there is none. It returns false if the link is not indexed: its target
// stream does not exist, or its metadata are not a JSON object.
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
	// The log is read as of the link, so that the result does not depend on how late the projector is.
	v := p.node.View()
	v.At = r.Commit
	result, target, err := v.Event(stream, number)
	if unreadable := core.ReadError(""); errors.As(err, &unreadable) {
		err = nil
	}
	return target, result != messages.ReadEventNoStream && result != messages.ReadEventStreamDeleted, err
}

// isDelete reports whether an event deletes its stream or, for metadata, the stream that they belong to. It returns
// false for ok if the metadata are invalid. A real server does not index them.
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
	e.ContentType = 1 // the metadata count even if the event does not say that they are JSON
	m := d.ParseMetadata(&e)
	return m.TruncateBefore == d.SoftDeleteNumber(), m != core.NoMetadata
}

// link adds the links of all projections for an event.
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
			case e.Type == core.TypeLink: // the target is a link too, or the event only has the type of one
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
		// Links to metadata name the stream that they belong to, not the metastream.
		p.add(byType, typ, "", s, func(b []byte) []byte { return appendLinkData(b, r.Number, s.owner) })
	}
	// A link to an event of another stream is not indexed.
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

// add adds a link to the batch. If origin is set, it is part of the metadata.
func (p *Projector) add(id id, name, origin string, s *source, data func([]byte) []byte) {
	if !p.wants(id, s.record) {
		return
	}
	b := p.batch.buf
	start := len(b)
	b = data(b)
	end := len(b)
	if p.isNewer() {
		b = append(b, projections[id].newerStart...)
	} else {
		b = append(b, projections[id].start...)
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
		Stream: p.names.of(id, name), Type: projections[id].typ, Data: b[start:end:end], Metadata: b[end:len(b):len(b)], Epoch: epoch,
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

// correlationToIndex returns the correlation id under which $by_correlation_id has an event. The metadata must be a
// JSON object, but the event need not say that it is JSON. Of two equal keys the last one counts.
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

// correlationOf returns the value of $correlationId in the metadata of an event as a string, or "". The links for the
// event get it too.
func correlationOf(d *core.Rules, r *store.Record) string {
	if !bytes.Contains(r.Encoded, []byte(correlationKey)) {
		return ""
	}
	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil || e.ContentType != 1 {
		return ""
	}
	// If the key is there twice, the first one counts.
	m := d.JSON(dotnet.NewTextReader(e.Metadata))
	if !m.Is(dotnet.Object) {
		return ""
	}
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

// writtenLink is a link that a projection has written.
type writtenLink struct {
	by    id
	epoch int64
	cause store.Position // of the event that it was written for
	// newer says that the link is of a dialect from 5.0 on, where $by_correlation_id ran too. It is false if links of
	// older dialects look the same.
	newer bool
}

// asLink returns a record as a link that a projection has written.
func asLink(r *store.Record) (link writtenLink, ok bool) {
	for i := range projections {
		p := &projections[i]
		if r.Kind != store.Event || r.Type != p.typ || !strings.HasPrefix(r.Stream, p.prefix) {
			continue
		}
		var e messages.EventRecord
		var m struct {
			Commit  *int64 `json:"$c"`
			Prepare *int64 `json:"$p"`
		}
		// Users may write to index streams too, with any metadata.
		if e.Decode(r.Encoded, nil) != nil {
			continue
		}
		older, newer := bytes.HasPrefix(e.Metadata, []byte(p.start)), bytes.HasPrefix(e.Metadata, []byte(p.newerStart))
		epoch, stamped := core.LinkEpoch(e.Metadata)
		if (older || newer) && stamped && json.Unmarshal(e.Metadata, &m) == nil && m.Commit != nil && m.Prepare != nil && *m.Commit < r.Commit {
			cause := store.Position{Commit: *m.Commit, Prepare: *m.Prepare}
			return writtenLink{id(i), epoch, cause, !older || id(i) == byCorrelation}, true
		}
	}
	return writtenLink{}, false
}
