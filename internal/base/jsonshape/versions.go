package jsonshape

import (
	"encoding"
	"encoding/json"
	"reflect"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// This file keeps checksums and the lines of CheckFormats the same across versions of encoding/json. From Go 1.27 on,
// that package is built on encoding/json/v2, and supports additional marshaling methods and struct tags.

var (
	rawMessageType = reflect.TypeFor[json.RawMessage]()
	numberType     = reflect.TypeFor[json.Number]()
)

// hasMethods reports whether a type or its pointer has a custom marshaling or unmarshaling method.
func hasMethods(t reflect.Type) bool {
	// Go 1.27 added marshaling methods to json.Number without changing its JSON. Treat it as having none, or upgrading
	// Go would change the type checksums that are stored with snapshots.
	return jsonfields.HasMethods(t) && t != numberType
}

// HasOwnFormat reports whether methods of a type or its pointer decide what is stored. Unlike [EncodesItself], it has
// the same result on every version of Go. So AppendText counts before Go 1.27 too, but only with the method that reads
// its text back.
func HasOwnFormat(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	isAppendedText := pointer.Implements(reflect.TypeFor[encoding.TextAppender]()) && jsonfields.UnmarshalsText(pointer)
	return jsonfields.MarshalsJSON(pointer) || marshalsBeforeV2(pointer) || isAppendedText
}

func marshalsBeforeV2(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// hasMethodsBeforeV2 reports whether a type or its pointer has a marshaling or unmarshaling method that encoding/json
// calls in every Go version.
func hasMethodsBeforeV2(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	unmarshals := pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) || jsonfields.UnmarshalsText(pointer)
	return marshalsBeforeV2(pointer) || unmarshals
}

// tagVersion returns a marker for a field whose JSON key may differ under encoding/json/v2. The marker changes the
// type's checksum, so data saved by an older Go is rejected. Otherwise that data would load with the field silently
// left zero.
func tagVersion(f jsonfields.Field) string {
	if f.IsMovedByV2() {
		return "v2"
	}
	return ""
}

// rawMessageInV2 matches jsontext.Value, which is how reflect prints json.RawMessage from Go 1.27 on.
var rawMessageInV2 = lazy.Regexp(`\b(?:(encoding/)json/)?jsontext\.Value\b`)

// Name returns the name of a type for a checksum. Go 1.27 has made json.RawMessage an alias of jsontext.Value. Name
// keeps the old name, because otherwise an upgrade of Go would invalidate the snapshots and epochs of all types that
// contain one.
func Name(t reflect.Type) string { return withoutV2Names(t.String()) }

// DeclaredAs returns t.PkgPath() and t.Name(), but keeps those of json.RawMessage, like [Name].
func DeclaredAs(t reflect.Type) (path, name string) {
	if t == rawMessageType {
		return "encoding/json", "RawMessage"
	}
	return t.PkgPath(), withoutV2Names(t.Name())
}

func withoutV2Names(name string) string {
	// Replace jsontext.Value with its old name, json.RawMessage. ${1} handles names that include the import path:
	// List[encoding/json/jsontext.Value] becomes List[encoding/json.RawMessage].
	return rawMessageInV2().ReplaceAllString(name, "${1}json.RawMessage")
}

// WithV2Names converts the description of a type into the one that releases without Name computed on Go 1.27. A
// snapshot with its checksum must stay readable, because the events may have been deleted.
func WithV2Names(description string) string {
	return strings.NewReplacer(
		"encoding/json.RawMessage", "encoding/json/jsontext.Value",
		"json.RawMessage", "jsontext.Value",
	).Replace(description)
}
