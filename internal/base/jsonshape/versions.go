package jsonshape

import (
	"encoding"
	"encoding/json"
	"reflect"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// This file deals with differences between versions of encoding/json. From Go 1.27 on, that package is built on
// encoding/json/v2, and supports additional marshaling methods and struct tags.

var (
	rawMessageType = reflect.TypeFor[json.RawMessage]()
	numberType     = reflect.TypeFor[json.Number]()

	// isV2 is true if encoding/json is built on encoding/json/v2. The Go version does not tell, because GOEXPERIMENT
	// can select either implementation.
	isV2 = rawMessageType.PkgPath() == jsontextPath
)

const jsontextPath = "encoding/json/jsontext"

func marshalsJSON(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || takesJSONText(t.MethodByName("MarshalJSONTo"))
}

func unmarshalsJSON(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Unmarshaler]()) || takesJSONText(t.MethodByName("UnmarshalJSONFrom"))
}

func marshalsText(t reflect.Type) bool {
	appends := isV2 && t.Implements(reflect.TypeFor[encoding.TextAppender]())
	return appends || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func unmarshalsText(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func marshals(t reflect.Type) bool { return marshalsJSON(t) || marshalsText(t) }

func unmarshals(t reflect.Type) bool { return unmarshalsJSON(t) || unmarshalsText(t) }

// takesJSONText reports whether a method exists and takes an encoder or decoder of package jsontext. It compares the
// package path, because jsontext cannot be imported with GOEXPERIMENT=nojsonv2.
func takesJSONText(m reflect.Method, exists bool) bool {
	if !exists || m.Type.NumIn() == 0 {
		return false
	}
	last := m.Type.In(m.Type.NumIn() - 1)
	return last.Kind() == reflect.Pointer && last.Elem().PkgPath() == jsontextPath
}

// hasMethods reports whether a type or its pointer has a custom marshaling or unmarshaling method.
func hasMethods(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	hasAny := marshals(pointer) || unmarshals(pointer)
	// Go 1.27 added marshaling methods to json.Number without changing its JSON. Treat it as having none, or upgrading
	// Go would change the type checksums that are stored with snapshots.
	return hasAny && t != numberType
}

// HasOwnFormat reports whether methods of a type or its pointer decide what is stored. Unlike [EncodesItself], it has
// the same result on every version of Go. So AppendText counts before Go 1.27 too, but only with the method that reads
// its text back.
func HasOwnFormat(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	isAppendedText := pointer.Implements(reflect.TypeFor[encoding.TextAppender]()) && unmarshalsText(pointer)
	return marshalsJSON(pointer) || marshalsBeforeV2(pointer) || isAppendedText
}

func marshalsBeforeV2(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// hasMethodsBeforeV2 reports whether a type or its pointer has a marshaling or unmarshaling method that encoding/json
// calls in every Go version.
func hasMethodsBeforeV2(t reflect.Type) bool {
	pointer := reflect.PointerTo(t)
	return marshalsBeforeV2(pointer) || pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) || unmarshalsText(pointer)
}

var plainTag = lazy.Regexp(`^[\w$@.-]*(,omitempty|,omitzero|,string)*$`)

// HasOwnKey reports whether a field is certain to be stored as one value, under the name in its tag or else its Go
// name. Any option that we do not know makes this false, because a later Go may give it a meaning, as 1.27 did for
// embed.
func HasOwnKey(f reflect.StructField) bool {
	return !f.Anonymous && plainTag().MatchString(f.Tag.Get("json"))
}

var (
	nameBeforeV2 = lazy.Regexp(`^[\pL\p{Nd}!#$%&()*+./:;<=>?@\[\]^_{|}~ -]*(,|$)`)
	embedOption  = lazy.Regexp(`,embed\b`)
)

// isMovedByV2 reports whether a field's JSON key may have changed because this binary uses encoding/json/v2.
func isMovedByV2(f reflect.StructField) bool {
	tag := f.Tag.Get("json")
	// Only encoding/json/v2 understands a tag with ",embed", or a name with unusual characters, such as json:"€".
	isNew := embedOption().MatchString(tag) || !nameBeforeV2().MatchString(tag)
	return isV2 && isNew
}

// tagVersion returns a marker for a field whose JSON key may differ under encoding/json/v2, if this binary uses v2. The
// marker changes the type's checksum, so data saved under the other JSON version is rejected. Otherwise that data would
// load with the field silently left zero.
func tagVersion(f reflect.StructField) string {
	if isMovedByV2(f) {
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
	if !isV2 {
		return name
	}
	// Replace jsontext.Value with its old name, json.RawMessage. ${1} handles names that include the import path:
	// List[encoding/json/jsontext.Value] becomes List[encoding/json.RawMessage].
	return rawMessageInV2().ReplaceAllString(name, "${1}json.RawMessage")
}

// WithV2Names converts the description of a type into the one that releases without Name computed on Go 1.27. A
// snapshot with its checksum must stay readable, because the events may have been deleted.
func WithV2Names(description string) string {
	return strings.NewReplacer("encoding/json.RawMessage", jsontextPath+".Value", "json.RawMessage", "jsontext.Value").Replace(description)
}
