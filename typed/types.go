package typed

import (
	"fmt"
	"reflect"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/base/quickjson"
)

// Type is a Go type of events, with the name of its event type and its encoding. JSON, Proto and Encoded return one.
type Type struct {
	name   string
	goType reflect.Type
	isJSON bool
	encode func(v any) ([]byte, error)
	decode decoder
	former map[string]decoder // by former name

	personal   []personalField // are encrypted
	formerJSON map[string]bool // the former names of Formerly
}

// decoder returns a value of the Go type.
type decoder func(data []byte) (any, error)

// JSON registers the type T, whose data are JSON.
//
// An event whose content would not be read back, such as that of an unexported field, is refused. The tag json:"-" says
// that a field need not be stored. Fields with the tag personal are encrypted; see Registry.Personal.
//
// The name is stored with each event. It also is the version of the type. If a new version of the program cannot read
// the old data, or needs another name, choose a new name and pass Formerly for the old one. New fields do not need
// that: they are zero in old events.
func JSON[T any](name string, former ...Former[T]) Type {
	decode := quickjson.For[T]()
	readBack := untyped(decode)
	return newType(name, true, func(v T) ([]byte, error) { return jsonshape.Encode(v, readBack) }, decode, former)
}

// Proto registers a message of Protocol Buffers in its binary form. T is the pointer type, such as *pb.Deposited.
func Proto[T proto.Message](name string, former ...Former[T]) Type {
	return newType(name, false, func(v T) ([]byte, error) { return proto.Marshal(v) }, decodeProto[T], former)
}

func decodeProto[T proto.Message](data []byte) (v T, err error) {
	v, _ = v.ProtoReflect().New().Interface().(T)
	return v, proto.Unmarshal(data, v)
}

// Encoded registers a type with an encoding of its own. Several goroutines may call decode at the same time. It may
// keep data if the events are not read with the option eventstore.Borrowed.
func Encoded[T any](name string, encode func(T) ([]byte, error), decode func(data []byte) (T, error), former ...Former[T]) Type {
	return newType(name, false, encode, decode, former)
}

// Former is a former name of an event type, and how its data become a T.
type Former[T any] struct {
	name   string
	decode func(data []byte) (T, error)
	isJSON bool
}

// Formerly reads events that an earlier version of the program has stored under another name. convert gets their data,
// which are JSON. If the data are the same, and only the name has changed, use FormerName.
func Formerly[Old, T any](name string, convert func(old Old) (T, error)) Former[T] {
	decode := quickjson.For[Old]()
	return Former[T]{name: name, isJSON: true, decode: func(data []byte) (v T, err error) {
		old, err := decode(data)
		if err != nil {
			return v, err
		}
		return convert(old)
	}}
}

// FormerName reads events with a former name, whose data are like those of today.
func FormerName[T any](name string) Former[T] { return Former[T]{name: name} }

// FormerlyEncoded is Formerly for data that are not JSON.
func FormerlyEncoded[T any](name string, decode func(data []byte) (T, error)) Former[T] {
	return Former[T]{name: name, decode: decode}
}

func newType[T any](name string, isJSON bool, encode func(T) ([]byte, error), decode func([]byte) (T, error), former []Former[T]) Type {
	t := Type{
		name: name, goType: reflect.TypeFor[T](), isJSON: isJSON,
		encode: func(v any) ([]byte, error) { return encode(v.(T)) },
		decode: untyped(decode), personal: personalFields(reflect.TypeFor[T]()),
	}
	if !isJSON && len(t.personal) > 0 {
		panic(fmt.Sprintf("typed: %v has personal fields, which only typed.JSON encrypts", t.goType))
	}
	if len(former) > 0 {
		t.former, t.formerJSON = make(map[string]decoder), make(map[string]bool)
	}
	for _, f := range former {
		if f.decode == nil {
			f.decode = decode
		}
		if t.former[f.name] != nil {
			panic(fmt.Sprintf("typed: the former name %q is given twice for %q", f.name, name))
		}
		t.former[f.name], t.formerJSON[f.name] = untyped(f.decode), f.isJSON
	}
	return t
}

func untyped[T any](decode func([]byte) (T, error)) decoder {
	return func(data []byte) (any, error) {
		v, err := decode(data)
		return v, err
	}
}
