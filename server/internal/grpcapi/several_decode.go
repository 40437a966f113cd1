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

// Messages with lists are decoded by hand. Generated code would take about 100 bytes for each empty element.

var (
	errNotUTF8   = errors.New("a string is not valid UTF-8")
	flatMessages = proto.UnmarshalOptions{DiscardUnknown: true}
)

// textField returns the present field as a string. If it is not UTF-8, it ends the iteration with an error.
func textField(f *wire.Fields) string {
	if !utf8.Valid(f.Bytes) {
		f.Err = errNotUTF8
	}
	return string(f.Bytes)
}

// sessionPart is an rpcpb.SessionPart without its records.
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

// decodeCheck returns nil for a check of an unknown kind.
func decodeCheck(b []byte) (*rpcpb.StreamState, error) {
	var m rpcpb.SeveralRequest_Check
	err := flatMessages.Unmarshal(b, &m)
	return m.GetStream(), err
}

// severalRecord is an rpcpb.SeveralRecord whose properties are still encoded. Its slices refer to the request.
type severalRecord struct {
	id, stream string
	hasID      bool
	schema     *rpcpb.SeveralRecord_Schema
	data       []byte
	properties int    // their encoded size
	encoded    []byte // the whole record
}

func decodeSeveralRecord(b []byte) (severalRecord, error) {
	r := severalRecord{encoded: b}
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			r.id, r.hasID = textField(&f), true
		case 2<<3 | wire.Text:
			r.properties += 1 + protowire.SizeBytes(len(f.Bytes))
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

// size returns what a record counts toward the limits of a real server. That adds a format other than JSON and the id of
// the schema to the properties first.
func (r *severalRecord) size() int {
	property := func(key, value string) int {
		return 1 + protowire.SizeBytes(1+protowire.SizeBytes(len(key))+1+protowire.SizeBytes(1+protowire.SizeBytes(len(value))))
	}
	size := len(r.data) + r.properties + len(r.schema.GetName())
	if format := r.schema.GetFormat(); format != rpcpb.SeveralRecord_Json {
		size += property(schemaFormat, format.String())
	}
	if id := r.schema.GetId(); id != "" {
		size += property(schemaID, id)
	}
	return size
}

// event checks a record, and returns it as an event. Its data refer to the request.
func (r *severalRecord) event(d *core.Rules) (messages.NewEvent, error) {
	name, format := r.schema.GetName(), r.schema.GetFormat()
	e := messages.NewEvent{ID: severalID(r.id), Type: name, Data: r.data}
	if format == rpcpb.SeveralRecord_Json {
		e.ContentType = 1
	}
	var wrong invalidFields
	const formatField = "Schema.Format.Schema format"
	wrong.addIf(r.hasID && e.ID == uuid.Nil, "RecordId.Record ID", "Record ID must be a valid and non-empty UUID.")
	wrong.addIf(format == rpcpb.SeveralRecord_Unspecified, formatField, "Schema format must not be Unspecified.")
	wrong.addIf(format < 0 || format > rpcpb.SeveralRecord_Bytes, formatField, "Schema format must be one of Json, Protobuf or Bytes.")
	wrong.addIf(name == "", "Schema.Name", "Schema name must not be empty")
	allowed, isRefused := "unicode letters, digits", notInType
	if d.Generation == core.Generation260 {
		allowed, isRefused = "alphanumeric characters", func(c rune) bool { return c > unicode.MaxASCII || notInType(c) }
	}
	if name == "" || strings.ContainsFunc(name, isRefused) {
		wrong.addIf(true, "Schema.Name",
			"Schema name can only contain "+allowed+", underscores, dashes, periods, colons, and dollar signs. Attempted Value: "+shortened(name))
	}
	wrong.addIf(r.schema != nil && r.schema.Id != nil && severalID(r.schema.GetId()) == uuid.Nil, "Schema.Id", "Schema ID must be a valid and non-empty UUID.")
	if len(wrong) > 0 {
		return e, wrong.status(nameSessionPart)
	}
	var w propertyWriter
	err := w.record(r)
	e.Metadata = w.json
	return e, cmp.Or(err, w.checkSize(0))
}

func notInType(c rune) bool {
	return !unicode.IsLetter(c) && !unicode.IsNumber(c) && !strings.ContainsRune("_-.:$", c)
}

// severalID returns the zero id for a string that is no id.
func severalID(text string) uuid.UUID {
	id, err := uuid.Parse(text)
	if err != nil {
		return uuid.Nil
	}
	return id
}
