// Package pattern matches the regular expressions of filters as .NET does, with a limit on the work per name.
//
// dotnet.Regexp matches most patterns in linear time. The rest, such as those with a lookahead, are parsed by regexp2,
// a port of the .NET engine, and backtrack.go evaluates the syntax tree while counting its steps.
//
// regexp2's own matcher is not used because its only limit is a timeout, driven by a global goroutine. That goroutine
// outlives the server, and in a testing/synctest bubble its clock stands still during a match. A step count also gives
// the same result on a busy machine and on every node of a cluster. The tests compare the two matchers.
package pattern

import (
	"errors"
	"fmt"
	"regexp"

	"github.com/dlclark/regexp2/v2/syntax"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

const (
	// maxSteps limits one match to some tens of milliseconds. Usual patterns need fewer than 1,000 steps.
	maxSteps = 4_000_000
	// maxDepth limits the stack of one match to some megabytes.
	maxDepth = 50_000
)

// ErrLimit is the error of a match that takes too many steps or too much memory.
var ErrLimit = errors.New("the match takes too long")

// Pattern is a compiled regular expression. Only one goroutine may use it at a time.
type Pattern struct {
	// One of these is set.
	linear *dotnet.Regexp
	search *search
	ofGo   *regexp.Regexp
}

// Compile compiles a pattern in the syntax of .NET.
func Compile(pattern string) (*Pattern, error) {
	linear, err := dotnet.CompileRegexp(pattern)
	if errors.Is(err, dotnet.ErrBacktracking) {
		return compileBacktracking(pattern)
	}
	if err != nil {
		return nil, err
	}
	return &Pattern{linear: linear}, nil
}

// CompileGo compiles a pattern in the syntax of Go. Its matches take linear time, and have no limit.
func CompileGo(pattern string) (*Pattern, error) {
	ofGo, err := regexp.Compile(pattern)
	if err != nil {
		return nil, err
	}
	return &Pattern{ofGo: ofGo}, nil
}

func compileBacktracking(pattern string) (p *Pattern, err error) {
	defer func() {
		if cause := recover(); cause != nil { // the pattern comes from a socket
			p, err = nil, fmt.Errorf("parser panic: %v", cause)
		}
	}()
	tree, err := syntax.Parse(dotnet.ExpandUnicode(pattern), syntax.ParseOptions{})
	if invalid := new(syntax.Error); errors.As(err, &invalid) { // its text repeats the whole pattern
		return nil, fmt.Errorf(string(invalid.Code), invalid.Args...)
	} else if err != nil {
		return nil, err
	}
	s, err := newSearch(tree.Root)
	if err != nil {
		return nil, err
	}
	return &Pattern{search: s}, nil
}

// Match reports whether a string contains a match, and how many steps that took. The only error is ErrLimit.
func (p *Pattern) Match(text string) (found bool, steps int, err error) {
	switch {
	case p.linear != nil:
		found, steps = p.linear.MatchWithin(text, maxSteps)
	case p.search != nil:
		found, steps = p.search.run(text)
	default:
		found = p.ofGo.MatchString(text)
	}
	if steps > maxSteps {
		return false, steps, ErrLimit
	}
	return found, steps, nil
}
