package core

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// maxPattern bounds the length of a regular expression, because its compiled form is much larger.
const maxPattern = 4 << 10

// Filter selects events by stream or type. For a link, the stream and type of the link itself count.
type Filter struct {
	byType   bool
	prefixes []string       // an event needs to match only one
	pattern  *regexp.Regexp // nil if the filter has prefixes
}

// NewFilter reads a filter from a request. It returns nil for a filter that selects all events, and false for an
// invalid one.
func NewFilter(m *pb.Filter) (f *Filter, ok bool) {
	context, kind := m.GetContext(), m.GetType()
	switch {
	case context < pb.Filter_StreamId || context > pb.Filter_EventType || kind < pb.Filter_Regex || kind > pb.Filter_Prefix:
		return nil, false
	case len(m.GetData()) == 0:
		return nil, true
	}
	of := groups.Filter{ByType: context == pb.Filter_EventType, Prefixes: m.GetData()}
	if kind == pb.Filter_Regex {
		of.Regexp = m.GetData()[0] // an empty one selects all events, and so does the empty prefix that stays
	}
	f, err := CompileFilter(&of)
	return f, err == nil
}

// CompileFilter returns the filter of a gRPC read or of a group. It returns nil for nil.
func CompileFilter(of *groups.Filter) (*Filter, error) {
	switch {
	case of == nil:
		return nil, nil
	case of.Regexp == "":
		return &Filter{byType: of.ByType, prefixes: of.Prefixes}, nil
	}
	if len(of.Regexp) <= maxPattern {
		if pattern, err := regexp.Compile(of.Regexp); err == nil {
			return &Filter{byType: of.ByType, pattern: pattern}, nil
		}
	}
	return nil, fmt.Errorf("the filter needs a regular expression of at most 4 KiB in the syntax of Go, and has %.200q", of.Regexp)
}

// Picks reports whether the filter selects an event.
func (f *Filter) Picks(r *store.Record) bool {
	if f == nil {
		return true
	}
	name := r.Stream
	if f.byType {
		name = r.Type
	}
	if f.pattern != nil {
		return f.pattern.MatchString(name)
	}
	return slices.ContainsFunc(f.prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Window limits a filtered page: the page ends when Left events were examined, whether or not they matched.
type Window struct {
	*Filter
	Left int32
}

// appendFilteredTail appends the fields that follow the events of a filtered page. They have other numbers than those
// of AllPage.AppendTo.
func appendFilteredTail(b []byte, p *messages.AllPage) []byte {
	number := func(field protowire.Number, value uint64) {
		b = protowire.AppendTag(b, field, protowire.VarintType)
		b = protowire.AppendVarint(b, value)
	}
	number(4, uint64(p.NextCommit))
	number(5, uint64(p.NextPrepare))
	number(6, protowire.EncodeBool(p.EndOfStream))
	if p.Result != messages.ReadAllSuccess {
		number(7, uint64(p.Result))
	}
	if p.Error != "" {
		b = protowire.AppendTag(b, 8, protowire.BytesType)
		b = protowire.AppendString(b, p.Error)
	}
	return b
}
