package core

import (
	"fmt"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/groups"
	"github.com/goeventstore/eventstore/server/internal/pattern"
	"github.com/goeventstore/eventstore/server/internal/store"
)

const (
	// maxPattern bounds the length of a regular expression, because its compiled form is much larger.
	maxPattern = 4 << 10
	// turnSteps is after how many steps of a pattern a turn is over. They take some milliseconds.
	turnSteps = 500_000
)

// Filter selects events by stream or type. For a link, the stream and type of the link itself count. Only one goroutine
// may use it at a time.
type Filter struct {
	byType   bool
	prefixes []string         // an event needs to match only one
	pattern  *pattern.Pattern // nil if the filter has prefixes
	source   string           // of pattern
	steps    int              // in this turn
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
	of := groups.Filter{ByType: context == pb.Filter_EventType, Prefixes: m.GetData(), DotNet: true}
	if kind == pb.Filter_Regex {
		of.Regexp = m.GetData()[0] // an empty one selects all events, and so does the empty prefix that stays
	}
	f, err := CompileFilter(&of)
	return f, err == nil
}

// CompileFilter returns the filter of a gRPC read or of a group. It returns nil for nil.
func CompileFilter(of *groups.Filter) (f *Filter, err error) {
	if of == nil {
		return nil, nil
	}
	f = &Filter{byType: of.ByType, source: of.Regexp}
	switch {
	case of.Regexp == "":
		f.prefixes = of.Prefixes
	case len(of.Regexp) > maxPattern:
		return nil, fmt.Errorf("%s%.200q has %d bytes; use at most %d", servertext.PatternRefused, of.Regexp, len(of.Regexp), maxPattern)
	case of.DotNet:
		f.pattern, err = pattern.Compile(of.Regexp)
	default:
		f.pattern, err = pattern.CompileGo(of.Regexp)
	}
	if err != nil {
		return nil, fmt.Errorf("%s%.200q is not valid in the syntax of .NET: %w", servertext.PatternRefused, of.Regexp, err)
	}
	return f, nil
}

// Picks reports whether the filter selects an event. The error is a ReadError, and means that the pattern has reached its
// limit on this event. The caller must then end its read, because it may neither deliver nor skip the event.
func (f *Filter) Picks(r *store.Record) (bool, error) {
	if f == nil {
		return true, nil
	}
	name := r.Stream
	if f.byType {
		name = r.Type
	}
	if f.pattern == nil {
		return slices.ContainsFunc(f.prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) }), nil
	}
	found, steps, err := f.pattern.Match(name)
	f.steps += steps
	if err != nil {
		return false, ReadError(fmt.Sprintf("%s%.200q takes too long on %.100q; simplify it, or use prefixes", servertext.PatternRefused, f.source, name))
	}
	return found, nil
}

// BeginTurn begins a series of matches during which others wait.
func (f *Filter) BeginTurn() {
	if f != nil {
		f.steps = 0
	}
}

// TurnIsOver reports whether the matches since BeginTurn have taken so long that the caller should let others run.
func (f *Filter) TurnIsOver() bool { return f != nil && f.steps >= turnSteps }

// Window limits a filtered page: the page ends when Left events were examined, whether or not they matched.
type Window struct {
	*Filter
	Left int32
}
