package grpcapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
)

// These limits apply to the properties of each record, which are stored as the event's JSON metadata.
const (
	maxPropertyBytes = 1 << 20 // measured after conversion to JSON
	maxPropertyDepth = 64
)

// The server adds these keys to a record's properties to describe its schema.
const (
	schemaID     = "$schema.id"
	schemaName   = "$schema.name"
	schemaFormat = "$schema.format"
)

// propertyWriter converts a record's protobuf properties to the JSON that is stored as the event's metadata. Its
// spacing matches KurrentDB's: { "a": [ 1, 2 ], "b": { } }.
type propertyWriter struct {
	json  []byte
	depth int
}

// record writes the key-value pairs that the client attached to an event as a JSON object. It then adds keys that
// describe the event's schema, such as "$schema.name". These replace any client keys of the same name.
func (w *propertyWriter) record(r *severalRecord) error {
	schemaProperties := [][2]string{{schemaName, r.schema.GetName()}, {schemaFormat, r.schema.GetFormat().String()}}
	if r.schema.GetFormat() != rpcpb.SeveralRecord_Json {
		schemaProperties[0], schemaProperties[1] = schemaProperties[1], schemaProperties[0]
	}
	if id := r.schema.GetId(); id != "" {
		schemaProperties = append([][2]string{{schemaID, id}}, schemaProperties...)
	}

	w.json = append(w.json, '{')
	index := -1
	err := eachField(r.encoded, 2, func(b []byte) error {
		index++
		key, value, err := decodeProperty(b)
		switch {
		case err != nil:
			return err
		case strings.TrimSpace(key) == "":
			return invalidField(nameSessionPart, fmt.Sprintf("Properties[%d].Key", index), "Property keys must not be empty.")
		case key == schemaName, key == schemaFormat, key == schemaID && r.schema.GetId() != "":
			return nil
		}
		return cmp.Or(w.key(key), w.value(value))
	})

	for _, p := range schemaProperties {
		err = cmp.Or(err, w.key(p[0]), w.text(p[1]))
	}
	w.json = append(w.json, " }"...)
	return err
}

func decodeProperty(b []byte) (key string, value []byte, err error) {
	f := wire.Fields{Rest: b}
	for f.Next() {
		switch f.Key {
		case 1<<3 | wire.Text:
			key = textField(&f)
		case 2<<3 | wire.Text:
			value = f.Bytes
		}
	}
	return key, value, undecodable(f.Err)
}

// value converts one protobuf-encoded rpcpb.Value to JSON.
func (w *propertyWriter) value(b []byte) error {
	kind, field, err := valueKind(b)
	if err = cmp.Or(err, w.checkSize(0)); err != nil {
		return err
	}

	content, _ := protowire.ConsumeBytes(field) // the field is already known to be well-formed
	switch kind {
	case 1: // null
		w.json = append(w.json, "null"...)
	case 2: // number
		bits, _ := protowire.ConsumeFixed64(field)
		number, err := json.Marshal(math.Float64frombits(bits))
		if err != nil {
			return invalidProperty("A property is infinite or not a number, which JSON cannot express.")
		}
		w.json = append(w.json, number...)
	case 3: // string
		return w.text(string(content))
	case 4: // boolean
		flag, _ := protowire.ConsumeVarint(field)
		w.json = strconv.AppendBool(w.json, flag != 0)
	case 5: // object
		return w.container('{', '}', content, func(b []byte) error {
			key, value, err := decodeProperty(b)
			return cmp.Or(err, w.key(key), w.value(value))
		})
	case 6: // list
		return w.container('[', ']', content, func(b []byte) error {
			w.separate()
			return w.value(b)
		})
	default:
		return invalidProperty("A property has no value.")
	}
	return nil
}

// valueTypes maps each field number of an rpcpb.Value to its protobuf wire type.
var valueTypes = [...]protowire.Type{1: wire.Varint, 2: protowire.Fixed64Type, 3: wire.Text, 4: wire.Varint, 5: wire.Text, 6: wire.Text}

// valueKind finds the field that is set in an encoded rpcpb.Value. It returns the field's number and the bytes after
// its tag. The number is 0 if no field is set.
func valueKind(b []byte) (kind protowire.Number, field []byte, err error) {
	for len(b) > 0 {
		number, typ, n := protowire.ConsumeField(b)
		if n < 0 {
			return 0, nil, undecodable(protowire.ParseError(n))
		}
		if int(number) < len(valueTypes) && valueTypes[number] == typ {
			_, _, key := protowire.ConsumeTag(b)
			kind = number
			field = b[key:n]
		}
		b = b[n:]
	}
	return kind, field, nil
}

// container writes a JSON object or array between the brackets open and end. It calls element for each entry in b.
func (w *propertyWriter) container(open, end byte, b []byte, element func([]byte) error) error {
	if w.depth == maxPropertyDepth {
		return invalidProperty(fmt.Sprintf("A property has more than %d levels.", maxPropertyDepth))
	}

	w.depth++
	w.json = append(w.json, open)
	err := eachField(b, 1, element)
	w.json = append(w.json, ' ', end)
	w.depth--
	return err
}

// separate writes the space before a JSON element, preceded by a comma unless the element is the first.
func (w *propertyWriter) separate() {
	if last := w.json[len(w.json)-1]; last != '{' && last != '[' {
		w.json = append(w.json, ',')
	}
	w.json = append(w.json, ' ')
}

func (w *propertyWriter) key(key string) error {
	w.separate()
	err := w.text(key)
	w.json = append(w.json, ": "...)
	return err
}

var angleBrackets = strings.NewReplacer("<", `\u003c`, ">", `\u003e`)

func (w *propertyWriter) text(s string) error {
	if err := w.checkSize(len(s)); err != nil {
		return err
	}
	if !utf8.ValidString(s) {
		return undecodable(errNotUTF8)
	}
	w.json = append(w.json, angleBrackets.Replace(string(dotnet.AppendQuoted(nil, s)))...)
	return nil
}

// checkSize returns an error if adding more bytes would push the JSON over its size limit.
func (w *propertyWriter) checkSize(more int) error {
	if len(w.json)+more > maxPropertyBytes {
		return invalidProperty(fmt.Sprintf("The properties of a record have more than %d bytes as JSON. Move large values into its data.", maxPropertyBytes))
	}
	return nil
}

func invalidProperty(description string) error {
	return invalidField(nameSessionPart, "Properties", description)
}
