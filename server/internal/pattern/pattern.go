// Package pattern matches the regular expressions of filters as .NET does, with a limit on the time per name.
//
// A pattern that the client can apply is matched as there, in linear time. The rest, such as those with a lookahead, are
// matched by regexp2, a port of the .NET engine. It differs from .NET in a few details: \w also matches the joiners
// U+200C and U+200D, (?i) uses Go's case folding, and it accepts some extensions, such as \Q.
package pattern

import (
	"errors"
	"regexp"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

// maxSteps is the worst case up to which a match needs no time limit. So many steps take some tens of milliseconds.
const maxSteps = 4_000_000

// ErrLimit is the error of a match that takes too much time or memory.
var ErrLimit = errors.New("the match takes too long")

// Pattern is a compiled regular expression. Only one goroutine may use it at a time.
type Pattern struct {
	source       string
	linear       *dotnet.Regexp // nil if the pattern has no translation
	backtracking *backtracking  // nil until it is needed
	ofGo         *regexp.Regexp // only from CompileGo
}

// Compile compiles a pattern in the syntax of .NET.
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

// CompileGo compiles a pattern in the syntax of Go. Its matches take linear time, and have no limit.
func CompileGo(pattern string) (*Pattern, error) {
	ofGo, err := regexp.Compile(pattern)
	if err != nil {
		return nil, err
	}
	return &Pattern{ofGo: ofGo}, nil
}

// fewSteps is how many steps are not worth counting. They take some microseconds.
const fewSteps = 4096

// Match reports whether a string contains a match, and about how many steps that took. The only error is ErrLimit.
func (p *Pattern) Match(text string) (found bool, steps int, err error) {
	switch {
	case p.ofGo != nil:
		return p.ofGo.MatchString(text), 0, nil
	case p.linear != nil && len(text) <= maxSteps/p.linear.Size():
		return p.linear.MatchString(text), max(0, len(text)*p.linear.Size()-fewSteps), nil
	case p.backtracking == nil: // Go's regexp has no time limit
		p.backtracking, err = compileBacktracking(p.source)
		if err != nil {
			return false, 0, ErrLimit
		}
	}
	return p.backtracking.match(text)
}
