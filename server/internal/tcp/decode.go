package tcp

import (
	"math"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// shape lists the field types of a protobuf request, so that we can validate it as strictly as EventStoreDB does. A
// request is invalid if a known field has the wrong wire type, a boolean is neither 0 nor 1, or an int32 overflows.
type shape struct {
	fields [17]kind // indexed by field number
	nested *shape   // describes the embedded messages, if there are any
}

// kind is the expected type of a protobuf field.
type kind uint8

const (
	unknown kind = iota // the field is skipped
	text                // a string or bytes
	int64s
	int32s
	numbers32 // a 32-bit event number; a negative value must be sign-extended to 64 bits
	boolean
	message
)

var (
	newEventShape = shape{fields: [17]kind{1: text, 2: text, 3: int32s, 4: int32s, 5: text, 6: text}}
	writeShape    = shape{fields: [17]kind{1: text, 2: int64s, 3: message, 4: boolean}, nested: &newEventShape}
	deleteShape   = shape{fields: [17]kind{1: text, 2: int64s, 3: boolean, 4: boolean}}

	transactionStartShape  = shape{fields: [17]kind{1: text, 2: int64s, 3: boolean}}
	transactionWriteShape  = shape{fields: [17]kind{1: int64s, 2: message, 3: boolean}, nested: &newEventShape}
	transactionCommitShape = shape{fields: [17]kind{1: int64s, 2: boolean}}

	readEventShape   = shape{fields: [17]kind{1: text, 2: int64s, 3: boolean, 4: boolean}}
	readStreamShape  = shape{fields: [17]kind{1: text, 2: int64s, 3: int32s, 4: boolean, 5: boolean}}
	readAllShape     = shape{fields: [17]kind{1: int64s, 2: int64s, 3: int32s, 4: boolean, 5: boolean}}
	subscribeShape   = shape{fields: [17]kind{1: text, 2: boolean}}
	unsubscribeShape = shape{}
	identifyShape    = shape{fields: [17]kind{1: int32s, 2: text}}
)

// fits reports whether b is a valid protobuf message with these field types. If lenient is true, numbers and booleans
// are not range-checked.
func (s *shape) fits(b []byte, lenient bool) bool {
	f := fields{rest: b, lenient: lenient}
	for f.next(s) {
		if s.fields[f.number] == message && !s.nested.fits(f.bytes, lenient) {
			return false
		}
	}
	return !f.bad
}

// fields iterates over the known fields of a protobuf message. It stops at the first invalid field.
type fields struct {
	rest    []byte
	lenient bool // disables the range checks of numbers and booleans
	bad     bool // set when an invalid field is found
	number  int
	value   uint64 // the current field's value if it is a number or a boolean
	bytes   []byte // the current field's value if it is length-delimited; it shares memory with the message
}

// next advances to the next known field. It returns false at the end of the message or at an invalid field.
func (f *fields) next(s *shape) bool {
	for len(f.rest) > 0 {
		number, typ, n := consumeTag(f.rest)
		if n < 0 || number > protowire.MaxValidNumber {
			f.bad = true
			return false
		}
		f.rest = f.rest[n:]

		if int(number) < len(s.fields) && s.fields[number] != unknown {
			f.number = int(number)
			f.bad = !f.consumeValue(s.fields[number], typ)
			return !f.bad
		}

		// Unknown fields are skipped.
		if n = protowire.ConsumeFieldValue(number, typ, f.rest); n < 0 {
			f.bad = true
			return false
		}
		f.rest = f.rest[n:]
	}
	return false
}

// consumeValue consumes the value of the current field and reports whether it is valid for the expected type.
func (f *fields) consumeValue(want kind, typ protowire.Type) bool {
	bytes := want == text || want == message
	typeMatches := (bytes && typ == protowire.BytesType) || (!bytes && typ == protowire.VarintType)
	if !typeMatches {
		return false
	}

	value, n := consumeVarint(f.rest)
	if n < 0 {
		return false
	}
	f.rest = f.rest[n:]
	if !bytes {
		f.value = value
		return f.lenient || want.accepts(value)
	}

	if value > uint64(len(f.rest)) {
		return false
	}
	f.bytes = f.rest[:value:value]
	f.rest = f.rest[value:]
	return true
}

// consumeTag is protowire.ConsumeTag with a fast path for tags of one byte.
func consumeTag(b []byte) (protowire.Number, protowire.Type, int) {
	if t := b[0]; t >= 1<<3 && t < 0x80 {
		return protowire.Number(t >> 3), protowire.Type(t & 7), 1
	}
	return protowire.ConsumeTag(b)
}

// consumeVarint is protowire.ConsumeVarint with a fast path for one byte.
func consumeVarint(b []byte) (uint64, int) {
	if len(b) > 0 && b[0] < 0x80 {
		return uint64(b[0]), 1
	}
	return protowire.ConsumeVarint(b)
}

// accepts reports whether a varint is a valid value of this kind.
func (k kind) accepts(value uint64) bool {
	switch k {
	case boolean:
		return value <= 1
	case int32s: // a negative value may be encoded in 5 or 10 bytes
		return value <= math.MaxUint32 || value >= 1<<64-1<<31
	case numbers32:
		return value <= math.MaxInt32 || value >= 1<<64-1<<31
	default:
		return true
	}
}

// decodeWrite decodes a WriteEvents request into m and reports whether it is valid. For speed, it validates and decodes
// in a single pass and reuses the slice m.Events.
func decodeWrite(b []byte, m *messages.Append, names *messages.Names, lenient bool) bool {
	*m = messages.Append{Events: m.Events[:0]}
	f := fields{rest: b, lenient: lenient}
	for f.next(&writeShape) {
		switch f.number {
		case 1:
			m.Stream = names.String(f.bytes)
		case 2:
			m.Expected = int64(f.value)
		case 3:
			m.Events = append(m.Events, messages.NewEvent{})
			if !decodeNewEvent(f.bytes, &m.Events[len(m.Events)-1], names, lenient) {
				return false
			}
		case 4:
			m.RequireLeader = f.value != 0
		}
	}
	return !f.bad
}

func decodeNewEvent(b []byte, e *messages.NewEvent, names *messages.Names, lenient bool) bool {
	f := fields{rest: b, lenient: lenient}
	for f.next(&newEventShape) {
		switch f.number {
		case 1:
			id, err := messages.ParseGUID(f.bytes)
			if err != nil {
				return false
			}
			e.ID = id
		case 2:
			e.Type = names.String(f.bytes)
		case 3:
			e.ContentType = int32(f.value)
		case 4:
			e.MetadataType = int32(f.value)
		case 5:
			e.Data = f.bytes
		case 6:
			e.Metadata = f.bytes
		}
	}
	return !f.bad
}

// lenient reports whether requests may contain out-of-range numbers. EventStoreDB 22.6 and later reads a boolean of 2
// as true and truncates a number that is too large for its field, so we do too.
func (c *session) lenient() bool { return c.server.dialect.Generation >= core.Generation226 }

// decode unmarshals the body of a request into m. It returns false if the body is malformed or does not match s.
func (c *session) decode(s *shape, f *messages.Frame, m proto.Message) bool {
	return s.fits(f.Body, c.lenient()) && messages.Reply{Command: f.Command, Body: f.Body}.Unmarshal(m) == nil
}
