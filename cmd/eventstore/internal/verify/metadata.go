package verify

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/streammeta"
)

func quote(name string) string { return strconv.Quote(name) }
func itoa(n int64) string      { return strconv.FormatInt(n, 10) }

// metadata is a metadata event. nil stands for a stream without one.
type metadata struct {
	data     []byte
	obeyed   bool  // servers do not ignore the data
	replaces bool  // the stream has had other metadata before
	created  int64 // in nanoseconds since 1970
}

func metadataOf(e *eventstore.Event) *metadata {
	_, obeyed := streammeta.Parse(e.Data)
	return &metadata{data: bytes.Clone(e.Data), obeyed: obeyed && e.JSON, replaces: e.Number > 0, created: e.Created.UnixNano()}
}

func (d *side) readMetadata(ctx context.Context, stream string) (*metadata, error) {
	e, _, err := d.final(ctx, streammeta.Prefix+stream)
	if e == nil {
		return nil, err
	}
	return metadataOf(e.Event), nil
}

func (m *metadata) rules() (rules streammeta.Rules) {
	if m != nil && m.obeyed {
		rules, _ = streammeta.Parse(m.data)
	}
	return rules
}

func (m *metadata) softDeleted() bool {
	rules := m.rules()
	return rules.SoftDeleted()
}

// values returns the keys that are no rules, with their values.
func (m *metadata) values() map[string]string {
	if m == nil || !m.obeyed {
		return nil
	}
	values := streammeta.Values(m.data)
	for _, key := range []string{"$acl", "$maxAge", "$maxCount", streammeta.KeyTruncateBefore} {
		delete(values, key)
	}
	return values
}

// quotes reports whether the metadata have the text of others, as a copy has of metadata that its source ignores.
func (m *metadata) quotes(other *metadata) bool {
	got := m.values()[streammeta.KeyIgnored]
	if got == "" || other == nil {
		return false
	}
	withoutMark := bytes.TrimPrefix(other.data, []byte("\uFEFF"))
	return got == streammeta.Values(streammeta.Quote(other.data))[streammeta.KeyIgnored] ||
		got == streammeta.Values(streammeta.Quote(withoutMark))[streammeta.KeyIgnored]
}

// differentKey names a key other than $tb in which the meaning of metadata differs, or returns "".
func differentKey(from, to *metadata) string {
	if from == nil && to == nil || from != nil && to != nil && from.obeyed == to.obeyed && bytes.Equal(from.data, to.data) {
		return ""
	}
	want, got := from.rules(), to.rules()
	for right := range want.ACL {
		if a, b := want.ACL[right], got.ACL[right]; (a == nil) != (b == nil) || !sameSet(a, b) {
			return "$acl"
		}
	}
	// An old source ignores some rules that others obey. If it does not, the streams show different events.
	quoted := to.quotes(from)
	if quoted {
		want.MaxAge, want.MaxCount = 0, 0
	}
	switch {
	case want.MaxAge != got.MaxAge:
		return "$maxAge"
	case want.MaxCount != got.MaxCount:
		return "$maxCount"
	case quoted, from != nil && !from.obeyed && len(from.data) > 0: // earlier releases have copied some of the keys
		return ""
	}
	a, b := from.values(), to.values()
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(a)), slices.Sorted(maps.Keys(b))) {
		if a[key] != b[key] {
			return quote(key)
		}
	}
	return ""
}

func sameSet(a, b []string) bool {
	return slices.Equal(slices.Compact(slices.Sorted(slices.Values(a))), slices.Compact(slices.Sorted(slices.Values(b))))
}
