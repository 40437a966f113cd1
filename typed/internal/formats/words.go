package formats

import (
	"reflect"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/base/lazy"
)

var plainWord = lazy.Regexp(`^[\w$@-]+$`)

// word formats a name for the schema file. It adds quotes unless the name has only ASCII letters, digits and _$@-, so
// that a dot or a space in it is not mistaken for a separator.
func word(s string) string {
	if plainWord().MatchString(s) {
		return s
	}
	return quote(s)
}

// quote returns s as a Go string literal. It does not escape a character merely because the Unicode tables of this
// version of Go lack it.
func quote(s string) string {
	var quoted strings.Builder
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		char := s[:size]
		s = s[size:]

		isInvisible := unicode.In(r, unicode.Cc, unicode.Cf, unicode.Co, unicode.Z)
		if size == 1 || isInvisible {
			char = strconv.Quote(char)
			char = char[1 : len(char)-1]
		}
		quoted.WriteString(char)
	}
	return `"` + quoted.String() + `"`
}

// lowerCase converts a JSON key to lower case. It keeps any letter that decoding distinguishes from its lower case,
// such as İ.
func lowerCase(key string) string {
	return strings.Map(func(r rune) rune {
		lower := unicode.ToLower(r)
		if strings.EqualFold(string(lower), string(r)) {
			return lower
		}
		return r
	}, key)
}

// qualifier matches the package of a type argument, and the number that the compiler gives to a type inside a function.
var qualifier = lazy.Regexp(`[^][*, ]*\.|·\d+`)

// bareName returns a name that stays the same when a type or one of its arguments moves to another package.
func bareName(t reflect.Type) string {
	_, name := jsonshape.DeclaredAs(t)
	return qualifier().ReplaceAllString(name, "")
}
