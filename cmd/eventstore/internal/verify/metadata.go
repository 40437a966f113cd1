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

// metadata is a stream's metadata event. A nil pointer means that the stream has no metadata.
type metadata struct {
	data     []byte
	obeyed   bool  // whether servers apply this metadata; they do so only if it is valid and marked as JSON
	replaces bool  // this is not the stream's first metadata event
	created  int64 // in nanoseconds since 1970
}

func metadataOf(e *eventstore.Event) *metadata {
	_, obeyed := streammeta.Parse(e.Data)
	return &metadata{data: bytes.Clone(e.Data), obeyed: obeyed && e.JSON, replaces: e.Number > 0, created: e.Created.UnixNano()}
}

func (d *side) readMetadata(ctx context.Context, stream string) (*metadata, error) {
	e, _, err := d.readLast(ctx, streammeta.Prefix+stream)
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

// values returns the metadata's keys and values, without the ACL and retention settings, which we compare separately.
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

// quotes reports whether m holds the whole text of other as a JSON string, as in {"ignoredMetadata":"..."}. The copy
// command does this to metadata that the source server ignores, so that the text is kept but has no effect.
func (m *metadata) quotes(other *metadata) bool {
	got := m.values()[streammeta.KeyIgnored]
	if got == "" || other == nil {
		return false
	}

	withoutMark := bytes.TrimPrefix(other.data, []byte("\uFEFF"))
	return got == streammeta.Values(streammeta.Quote(other.data))[streammeta.KeyIgnored] ||
		got == streammeta.Values(streammeta.Quote(withoutMark))[streammeta.KeyIgnored]
}

// differentKey returns the name of a setting that differs between from and to, or "" if there is none. It ignores
// formatting, and the "truncate before" setting, $tb.
func differentKey(from, to *metadata) string {
	if from == nil && to == nil {
		return ""
	}
	if from != nil && to != nil && from.obeyed == to.obeyed && bytes.Equal(from.data, to.data) {
		return ""
	}

	want, got := from.rules(), to.rules()
	for right := range want.ACL {
		if a, b := want.ACL[right], got.ACL[right]; (a == nil) != (b == nil) || !sameSet(a, b) {
			return "$acl"
		}
	}

	// Expect no retention limits on the target if the copy command disabled the metadata. It does so for metadata that
	// an old source server ignores. If the source does enforce the limits, comparing the events will show that.
	quoted := to.quotes(from)
	if quoted {
		want.MaxAge = 0
		want.MaxCount = 0
	}
	switch {
	case want.MaxAge != got.MaxAge:
		return "$maxAge"
	case want.MaxCount != got.MaxCount:
		return "$maxCount"
	// Stop if the source's metadata has no effect. Its other keys may or may not be copied, depending on our version.
	case quoted, from != nil && !from.obeyed && len(from.data) > 0:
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
