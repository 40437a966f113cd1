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
	// maxPattern limits the length of a filter's regular expression, which takes far more memory once compiled.
	maxPattern = 4 << 10
	// stepBudget is how many regex matching steps a read may run before it lets other requests proceed. This many steps
	// take a few milliseconds.
	stepBudget = 500_000
)

// Filter selects events by stream or type. For a link, the stream and type of the link itself count. Only one goroutine
// may use it at a time.
type Filter struct {
	byType   bool
	prefixes []string         // an event needs to match only one
	pattern  *pattern.Pattern // nil if the filter has prefixes
	source   string           // the pattern's text, for error messages
	steps    int              // regex work done since the last call of ResetBudget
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
		of.Regexp = m.GetData()[0] // if this is "", Prefixes applies instead, and its "" matches every event
	}

	f, err := CompileFilter(&of)
	return f, err == nil
}

// CompileFilter compiles the filter of a gRPC read or a persistent subscription. It returns nil if of is nil.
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

// Matches reports whether the filter matches an event. It returns a ReadError if the pattern exceeds its step limit.
// The caller must then fail its read, because it can neither deliver nor skip the event safely.
func (f *Filter) Matches(r *store.Record) (bool, error) {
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

// ResetBudget resets the filter's CPU budget. Call it before a series of matches that blocks other work.
func (f *Filter) ResetBudget() {
	if f != nil {
		f.steps = 0
	}
}

// IsBudgetSpent reports whether the matches since ResetBudget have used up the CPU budget, so the caller should yield.
func (f *Filter) IsBudgetSpent() bool { return f != nil && f.steps >= stepBudget }

// Window is a filter with a scan limit. A page ends after Left events have been examined, whether or not they matched.
type Window struct {
	*Filter
	Left int32
}
