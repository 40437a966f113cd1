// Package lazy compiles regular expressions at their first use. A package that compiled its patterns in init would
// delay the start of every program that links it, although most programs use none of them.
package lazy

import (
	"regexp"
	"sync"
)

// Regexp returns a function that compiles pattern at its first call. That function panics if the pattern is invalid.
func Regexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}
