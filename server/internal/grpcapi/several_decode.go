package grpcapi

import (
	"cmp"
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// This file decodes messages with repeated fields by hand. Generated code would allocate about 100 bytes even for an
// empty element, so a small request could use a lot of memory.

var (
	errNotUTF8   = errors.New("a string is not valid UTF-8")
	flatMessages = proto.UnmarshalOptions{DiscardUnknown: true}
)

// textField returns the current protobuf field as a string. If the field is not valid UTF-8, it sets f.Err, which stops
// the decoding.
func textField(f *wire.Fields) string {
	if !utf8.Valid(f.Bytes) {
		f.Err = errNotUTF8
	}
	return string(f.Bytes)
}

// sessionPart is one decoded request of an AppendSession call. Its records are decoded separately.
type sessionPart struct {
	stream     string
	expected   int64
	hasRecords bool
}

func decodeSessionPart(b []byte) (sessionPart, error) {
	m := sessionPart{expected: core.ExpectAny}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			m.stream = textField(&f)
		case 2<<3 | wire.Text:
			m.hasRecords = true
		case 3<<3 | wire.Varint:
			m.expected = protowire.DecodeZigZag(f.Number)
		}
	}
	return m, f.Err
}

// decodeCheck decodes a consistency check of an AppendRecords request. It returns nil if the kind of check is unknown.
func decodeCheck(b []byte) (*rpcpb.StreamState, error) {
	var m rpcpb.SeveralRequest_Check
	err := flatMessages.Unmarshal(b, &m)
	return m.GetStream(), err
}

// severalRecord is one event of a multi-stream append, as the client sent it. Its key-value metadata (the "properties")
// is not decoded yet. Its slices point into the request's buffer.
type severalRecord struct {
	id, stream    string
	hasID         bool
	schema        *rpcpb.SeveralRecord_Schema
	data          []byte
	propertyBytes int    // the encoded size of the properties in bytes
	encoded       []byte // the whole record as it was received
}

func decodeSeveralRecord(b []byte) (severalRecord, error) {
	r := severalRecord{encoded: b}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			r.id = textField(&f)
			r.hasID = true
		case 2<<3 | wire.Text:
			r.propertyBytes += 1 + protowire.SizeBytes(len(f.Bytes))
		case 3<<3 | wire.Text:
			r.schema = new(rpcpb.SeveralRecord_Schema)
			f.Err = flatMessages.Unmarshal(f.Bytes, r.schema)
		case 4<<3 | wire.Text:
			r.data = f.Bytes
		case 5<<3 | wire.Text:
			r.stream = textField(&f)
		}
	}
	return r, f.Err
}

// size returns the size of the record as KurrentDB measures it for its append limits.
func (r *severalRecord) size() int {
	property := func(key, value string) int {
		return 1 + protowire.SizeBytes(1+protowire.SizeBytes(len(key))+1+protowire.SizeBytes(1+protowire.SizeBytes(len(value))))
	}

	// KurrentDB adds the schema ID and any non-JSON format to the properties before it measures them.
	size := len(r.data) + r.propertyBytes + len(r.schema.GetName())
	if format := r.schema.GetFormat(); format != rpcpb.SeveralRecord_Json {
		size += property(schemaFormat, format.String())
	}
	if id := r.schema.GetId(); id != "" {
		size += property(schemaID, id)
	}
	return size
}

// event validates the record and converts it to an event. The event shares its data with the record.
func (r *severalRecord) event(d *core.Rules) (messages.NewEvent, error) {
	name, format := r.schema.GetName(), r.schema.GetFormat()
	e := messages.NewEvent{ID: parseUUIDOrNil(r.id), Type: name, Data: r.data}
	if format == rpcpb.SeveralRecord_Json {
		e.ContentType = 1
	}

	var wrong invalidFields
	const formatField = "Schema.Format.Schema format"
	wrong.addIf(r.hasID && e.ID == uuid.Nil, "RecordId.Record ID", "Record ID must be a valid and non-empty UUID.")
	wrong.addIf(format == rpcpb.SeveralRecord_Unspecified, formatField, "Schema format must not be Unspecified.")
	wrong.addIf(format < 0 || format > rpcpb.SeveralRecord_Bytes, formatField, "Schema format must be one of Json, Protobuf or Bytes.")
	wrong.addIf(name == "", "Schema.Name", "Schema name must not be empty")

	allowed, isInvalid := "unicode letters, digits", invalidInEventType
	if d.Generation == core.Generation260 {
		allowed = "alphanumeric characters"
		isInvalid = func(c rune) bool { return c > unicode.MaxASCII || invalidInEventType(c) }
	}
	if name == "" || strings.ContainsFunc(name, isInvalid) {
		wrong.addIf(true, "Schema.Name",
			"Schema name can only contain "+allowed+", underscores, dashes, periods, colons, and dollar signs. Attempted Value: "+shortened(name))
	}

	wrong.addIf(r.schema != nil && r.schema.Id != nil && parseUUIDOrNil(r.schema.GetId()) == uuid.Nil, "Schema.Id", "Schema ID must be a valid and non-empty UUID.")
	if len(wrong) > 0 {
		return e, wrong.status(nameSessionPart)
	}

	var w propertyWriter
	err := w.record(r)
	e.Metadata = w.json
	return e, cmp.Or(err, w.checkSize(0))
}

// invalidInEventType reports whether c is forbidden in an event type.
func invalidInEventType(c rune) bool {
	return !unicode.IsLetter(c) && !unicode.IsNumber(c) && !strings.ContainsRune("_-.:$", c)
}

// parseUUIDOrNil parses a UUID. It returns uuid.Nil if text is not a valid UUID.
func parseUUIDOrNil(text string) uuid.UUID {
	id, err := uuid.Parse(text)
	if err != nil {
		return uuid.Nil
	}
	return id
}
