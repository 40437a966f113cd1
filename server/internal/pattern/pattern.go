// Package pattern matches the regular expressions of filters as .NET does, with a time limit for each match.
//
// Patterns that can be translated to Go's syntax are matched in linear time, as in the client. Other patterns, such as
// those with a lookahead, use regexp2, a port of the .NET engine. It differs from .NET in a few details: \w also
// matches the joiners U+200C and U+200D, (?i) uses Go's case folding, and it accepts some extensions, such as \Q.
package pattern

import (
	"errors"
	"regexp"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

// maxSteps separates cheap regexp matches from those that need a timeout. A match that could take more steps than this
// gets one. This many steps take tens of milliseconds.
const maxSteps = 4_000_000

// ErrLimit is returned if a match needs too much time or memory.
var ErrLimit = errors.New("the match takes too long")

// Pattern is a compiled regular expression. Only one goroutine may use it at a time.
type Pattern struct {
	source       string
	linear       *dotnet.Regexp // the pattern translated to Go's syntax; nil if that is not possible
	backtracking *backtracking  // the fallback engine, compiled only when it is needed
	goRegexp     *regexp.Regexp // set only if the pattern was written in Go's syntax
}

// Compile compiles a pattern that is written in .NET syntax.
func Compile(pattern string) (p *Pattern, err error) {
	p = &Pattern{source: pattern}
	p.linear, err = dotnet.CompileRegexp(pattern)
	if errors.Is(err, dotnet.ErrNoTranslation) {
		p.backtracking, err = compileBacktracking(pattern)
	}
	if err != nil {
		return nil, err
	}
	return p, nil
}

// CompileGo compiles a pattern that is written in Go's syntax. Its matches take linear time and have no time limit.
func CompileGo(pattern string) (*Pattern, error) {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return nil, err
	}
	return &Pattern{goRegexp: re}, nil
}

// uncountedSteps is subtracted from the work that Match reports for Go's regexp engine, so that short matches count as
// free. This many steps take only microseconds.
const uncountedSteps = 4096

// Match reports whether text contains a match, and estimates how many steps the search took. The only possible error is
// ErrLimit.
func (p *Pattern) Match(text string) (found bool, steps int, err error) {
	switch {
	case p.goRegexp != nil:
		return p.goRegexp.MatchString(text), 0, nil
	case p.linear != nil && len(text) <= maxSteps/p.linear.Size():
		return p.linear.MatchString(text), max(0, len(text)*p.linear.Size()-uncountedSteps), nil
	// The text is too long for Go's regexp, which cannot time out. Compile the pattern for the engine that can.
	case p.backtracking == nil:
		p.backtracking, err = compileBacktracking(p.source)
		if err != nil {
			return false, 0, ErrLimit
		}
	}
	return p.backtracking.match(text)
}
