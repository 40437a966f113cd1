// Package streammeta parses stream metadata as servers do, and changes one key without touching the rest.
//
// Servers accept much that is not JSON, such as a trailing comma, and ignore all metadata if one value has the wrong
// type. The embedded server and the commands that move data share this parser, so recordings of real servers check
// both.
package streammeta

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

const (
	// Prefix is put before a stream's name to form the name of the stream that holds its metadata.
	Prefix = "$$"
	// EventType is the type of a metadata event.
	EventType = "$metadata"
	// KeyTruncateBefore is the key of Rules.TruncateBefore.
	KeyTruncateBefore = "$tb"
	// KeyIgnored is the key under which a copy keeps the text of metadata that servers ignore. See Quote.
	KeyIgnored = "ignoredMetadata"
	// Deleted is the value of $tb for a soft-deleted stream.
	Deleted = math.MaxInt64
	// Deleted32 is what servers before 4.0 write instead.
	Deleted32 = math.MaxInt32
)

// Rules has the keys that servers obey. A zero field is not set.
type Rules struct {
	MaxCount       int64 // how many events at the end are readable
	MaxAge         int64 // for how many seconds an event is readable
	TruncateBefore int64 // events with lower numbers are hidden
	ACL            access.List
}

// SoftDeleted reports whether a server of any version has soft-deleted the stream.
func (m *Rules) SoftDeleted() bool {
	return m.TruncateBefore == Deleted || m.TruncateBefore == Deleted32
}

// Parse returns the rules in the data of a metadata event. It returns false if a server from 20.6 on ignores the data.
func Parse(data []byte) (m Rules, obeyed bool) { return Read(reader(data)) }

func reader(data []byte) *dotnet.JSONReader {
	r := dotnet.NewJSONReader(data)
	r.Core = true
	return r
}

// Read parses metadata with a reader that the caller has set up for a server version. It fails if the text is not an
// object, or if a known key has a value of the wrong type. Text after the object is ignored.
func Read(r *dotnet.JSONReader) (m Rules, obeyed bool) {
	if !r.Is(dotnet.Object) {
		return Rules{}, false
	}

	for r.Is(dotnet.Member) {
		if !m.readValue(r) {
			return Rules{}, false
		}
	}
	if r.Kind != dotnet.ObjectEnd {
		return Rules{}, false
	}

	m.MaxCount = max(m.MaxCount, 0)
	m.MaxAge = max(m.MaxAge, 0)
	m.TruncateBefore = max(m.TruncateBefore, 0)
	return m, true
}

// readValue parses the value of one metadata key, whose name is in r.Text. It reports whether the value is valid.
func (m *Rules) readValue(r *dotnet.JSONReader) bool {
	switch r.Text {
	case "$maxCount":
		return r.WholeNumber(&m.MaxCount)
	case KeyTruncateBefore:
		return r.WholeNumber(&m.TruncateBefore)
	case "$maxAge":
		return r.Seconds(&m.MaxAge)
	case "$cacheControl":
		return r.Seconds(new(int64))
	case "$tmp":
		return r.Is(dotnet.Boolean)
	case "$acl":
		return m.ACL.Parse(r)
	default:
		return r.SkipValue()
	}
}

// Member is a key of metadata with its value.
type Member struct {
	Name  string
	Text  string // the value as it is written
	Value string // the value as compact JSON
}

// Members returns the keys of metadata in their order. It returns nil if the data are not an object.
func Members(data []byte) (members []Member) {
	r := reader(data)
	if !r.Is(dotnet.Object) {
		return nil
	}

	for r.Is(dotnet.Member) {
		name, before := r.Text, r.Rest()
		value, ok := r.CopyValue([]byte{':'})
		if !ok {
			return nil
		}

		text := strings.TrimSpace(before[:len(before)-len(r.Rest())])
		members = append(members, Member{Name: name, Text: text, Value: string(value[1:])})
	}
	if r.Kind != dotnet.ObjectEnd {
		return nil
	}
	return members
}

// Join returns metadata with these keys.
func Join(members []Member) []byte {
	data := []byte{'{'}
	for i, m := range members {
		if i > 0 {
			data = append(data, ',')
		}
		data = append(append(dotnet.AppendQuoted(data, m.Name), ':'), m.Text...)
	}
	return append(data, '}')
}

// WithTruncateBefore returns metadata with another $tb, or without one for 0. All other values keep their text.
func WithTruncateBefore(data []byte, number int64) []byte {
	if number == 0 {
		return Join(withoutTruncateBefore(data))
	}
	return Restored(data, number)
}

// Restored returns the metadata that a server writes when it restores a soft-deleted stream whose next event has the
// number first. Unlike [WithTruncateBefore], a server also writes a $tb of 0.
func Restored(data []byte, first int64) []byte {
	return Join(append(withoutTruncateBefore(data), Member{Name: KeyTruncateBefore, Text: strconv.FormatInt(first, 10)}))
}

func withoutTruncateBefore(data []byte) []Member {
	return slices.DeleteFunc(Members(data), func(m Member) bool { return m.Name == KeyTruncateBefore })
}

// Values returns the value of each key as compact JSON. If a key occurs twice, its last value counts.
func Values(data []byte) map[string]string {
	values := make(map[string]string)
	for _, m := range Members(data) {
		values[m.Name] = m.Value
	}
	return values
}

// Same reports whether two metadata documents have the same keys and values, regardless of order and formatting.
func Same(a, b []byte) bool { return bytes.Equal(a, b) || maps.Equal(Values(a), Values(b)) }

// Quote returns valid metadata that has no rules and holds text under the key KeyIgnored.
func Quote(text []byte) []byte {
	return Join([]Member{{Name: KeyIgnored, Text: string(dotnet.AppendQuoted(nil, dotnet.DecodeUTF8(string(text))))}})
}
