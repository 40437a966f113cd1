package dotnet

import (
	"regexp"
	"sync"
)

// lazyPattern returns a function that compiles pattern at its first call. Every program that uses the client links this
// package, and compiling its patterns in init would add a millisecond to the start of each.
func lazyPattern(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}
