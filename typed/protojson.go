package typed

import (
	"bytes"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
)

// jsonDecoder returns the function that decodes the JSON of a T. Other languages write a Protocol Buffers message with
// camelCase keys, which encoding/json would ignore, so data with such a key is decoded by protojson.
func jsonDecoder[T any]() func(data []byte) (T, error) {
	var zero T
	message, isMessage := any(zero).(proto.Message)
	if !isMessage || !isGenerated(reflect.TypeFor[T]()) {
		return decodeJSON[T]
	}

	keys := camelCaseKeys(message.ProtoReflect().Descriptor(), make(map[protoreflect.FullName]bool))
	return func(data []byte) (T, error) {
		if slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Contains(data, key) }) {
			m := message.ProtoReflect().New().Interface()
			// If this fails, the match may have been a value or the key of a map.
			if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, m) == nil {
				return m.(T), nil
			}
		}
		return decodeJSON[T](data)
	}
}

// isGenerated reports whether t is a pointer to a generated message without a decoder of its own. A type that only
// embeds a message is not.
func isGenerated(t reflect.Type) bool {
	if t.Kind() != reflect.Pointer || t.Elem().Kind() != reflect.Struct || t.Elem().NumField() == 0 {
		return false
	}
	return t.Elem().Field(0).Name == "state" && !jsonfields.UnmarshalsJSON(t)
}

// camelCaseKeys returns the quoted JSON names of a message's fields, at any depth, that encoding/json does not match.
func camelCaseKeys(message protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) (keys [][]byte) {
	if seen[message.FullName()] {
		return nil
	}
	seen[message.FullName()] = true

	fields := message.Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if !strings.EqualFold(f.JSONName(), string(f.Name())) {
			keys = append(keys, []byte(`"`+f.JSONName()+`"`))
		}
		if f.Message() != nil {
			keys = append(keys, camelCaseKeys(f.Message(), seen)...)
		}
	}
	return keys
}
