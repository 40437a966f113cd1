// Package wire reads and writes the fields of protobuf messages by hand, for the frequent messages of both protocols.
package wire

import (
	"errors"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
)

// Fields iterates over the fields of an encoded message without copying. Like generated code, it skips unknown fields
// and fields of the wrong type. If a single field occurs several times, the last one counts.
type Fields struct {
	Rest   []byte
	Key    uint64 // the current field's number and wire type: num<<3 | Varint, or num<<3 | Text
	Number uint64 // the current value, if the field is a varint
	Bytes  []byte // the current value, if the field is length-delimited; shares memory with the message
	Err    error
}

// errFieldNumber reports a field number above the protobuf maximum, which package protowire does not check.
var errFieldNumber = errors.New("invalid field number")

// Next reads the next varint or text field. It returns false at the end and after an error.
func (f *Fields) Next() bool {
	for f.Err == nil && len(f.Rest) > 0 {
		if b := f.Rest; len(b) > 1 && b[0] >= 1<<3 && b[0] < 0x80 { // fast path: nearly all keys have one byte
			v, n := uint64(b[1]), 1
			if v >= 0x80 {
				v, n = protowire.ConsumeVarint(b[1:])
			}

			f.Key = uint64(b[0])
			switch rest := b[1+max(n, 0):]; {
			case n < 0: // malformed; the slow path below sets the error
			case b[0]&7 == Varint:
				f.Number = v
				f.Rest = rest
				return true
			case b[0]&7 == Text && v <= uint64(len(rest)):
				f.Bytes = rest[:v]
				f.Rest = rest[v:]
				return true
			}
		}

		if f.nextSlow() {
			return true
		}
	}
	return false
}

// nextSlow reads the next field, and handles keys of any length. It returns false after an error, and after skipping a
// field that is neither a varint nor length-delimited.
func (f *Fields) nextSlow() bool {
	num, typ, n := protowire.ConsumeTag(f.Rest)
	switch {
	case n < 0:
		f.Err = protowire.ParseError(n)
		return false
	case num > protowire.MaxValidNumber:
		f.Err = errFieldNumber
		return false
	}

	b := f.Rest[n:]
	switch typ {
	case protowire.VarintType:
		f.Number, n = protowire.ConsumeVarint(b)
	case protowire.BytesType:
		var size uint64
		size, n = protowire.ConsumeVarint(b)
		if n > 0 {
			if size > uint64(len(b)-n) {
				f.Err = io.ErrUnexpectedEOF
				return false
			}
			f.Bytes = b[n : n+int(size)]
			n += int(size)
		}
	default:
		n = protowire.ConsumeFieldValue(num, typ, b)
	}
	if n < 0 {
		f.Err = protowire.ParseError(n)
		return false
	}

	f.Key = uint64(num)<<3 | uint64(typ)
	f.Rest = b[n:]
	return typ == protowire.VarintType || typ == protowire.BytesType
}

// Is reports whether the current field has the given number and type.
func (f *Fields) Is(num protowire.Number, typ protowire.Type) bool {
	return f.Key == uint64(num)<<3|uint64(typ)
}

// FindText returns the first text field of a message that has this number, or nil. It does not read the rest.
func FindText(message []byte, num protowire.Number) []byte {
	for f := (Fields{Rest: message}); f.Next(); {
		if f.Is(num, Text) {
			return f.Bytes
		}
	}
	return nil
}

// StartsWith reports whether b begins with a field that has this key of one byte.
func StartsWith(b []byte, key byte) bool { return len(b) > 0 && b[0] == key }

// ReadNumber reads the number after a key of one byte. This is the value of a varint field, or the length of a text
// field. If the number is malformed or incomplete, the returned rest begins with an invalid field, and the caller fails
// there.
func ReadNumber(b []byte) (v uint64, rest []byte) {
	if len(b) > 1 && b[1] < 0x80 {
		return uint64(b[1]), b[2:]
	}
	if len(b) > 2 && b[2] < 0x80 {
		return uint64(b[1]&0x7f) | uint64(b[2])<<7, b[3:]
	}

	v, n := protowire.ConsumeVarint(b[1:])
	if n < 0 {
		return 0, invalidField
	}
	return v, b[1+n:]
}

// CutField returns the value of the first field in b, if that is a text field with this key of one byte.
func CutField(b []byte, key byte) (field, rest []byte, ok bool) {
	if len(b) < 2 || b[0] != key {
		return nil, nil, false
	}

	size, rest := uint64(b[1]), b[2:]
	if size >= 0x80 {
		size, rest = ReadNumber(b)
	}
	if size > uint64(len(rest)) {
		return nil, nil, false
	}
	return rest[:size], rest[size:], true
}

// CountFields counts and skips the fields with this key at the beginning of b.
func CountFields(b []byte, key byte) (n int, rest []byte) {
	for {
		_, after, ok := CutField(b, key)
		if !ok {
			return n, b
		}
		n, b = n+1, after
	}
}

// invalidField replaces the remaining input after a malformed integer, so that the caller's next read fails. Protobuf
// does not allow the field number 0.
var invalidField = []byte{0}

// The wire types of the fields in frequent messages. Text also stands for bytes and embedded messages.
const (
	Varint = 0
	Text   = 2
)

// Tag returns the key of a field. It has one byte, because all field numbers in frequent messages are below 16.
func Tag(num protowire.Number, typ protowire.Type) byte { return byte(num)<<3 | byte(typ) }

// AppendInt appends a varint field.
func AppendInt(b []byte, num protowire.Number, v int64) []byte {
	if uint64(v) < 0x80 { // fast path: nearly all values fit in one byte
		return append(b, Tag(num, Varint), byte(v))
	}
	return protowire.AppendVarint(append(b, Tag(num, Varint)), uint64(v))
}

// AppendNumber appends a varint field whose field number may be 16 or more.
func AppendNumber(b []byte, num protowire.Number, v int64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, num, Varint), uint64(v))
}

// AppendBool appends a bool field.
func AppendBool(b []byte, num protowire.Number, v bool) []byte {
	return append(b, Tag(num, Varint), byte(protowire.EncodeBool(v)))
}

// AppendString appends a text field.
func AppendString(b []byte, num protowire.Number, s string) []byte {
	return append(AppendHead(b, num, len(s)), s...)
}

// AppendBytes appends a field of bytes.
func AppendBytes(b []byte, num protowire.Number, s []byte) []byte {
	return append(AppendHead(b, num, len(s)), s...)
}

// AppendHead appends the key and the length of an embedded message.
func AppendHead(b []byte, num protowire.Number, size int) []byte {
	if size < 0x80 {
		return append(b, Tag(num, Text), byte(size))
	}
	return protowire.AppendVarint(append(b, Tag(num, Text)), uint64(size))
}

// SizeInt returns the size of a varint field.
func SizeInt(v int64) int { return 1 + protowire.SizeVarint(uint64(v)) }

// SizeText returns the size of a text field with n bytes.
func SizeText(n int) int { return 1 + protowire.SizeBytes(n) }
