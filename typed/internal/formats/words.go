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

// quote returns s as a Go string literal. Unlike strconv.Quote, it leaves unassigned Unicode characters unescaped, so
// that the output stays the same when a later Go version knows them.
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

// lowerCase normalizes a JSON key, because encoding/json matches keys regardless of case.
func lowerCase(key string) string {
	return strings.Map(func(r rune) rune {
		lower := unicode.ToLower(r)
		if strings.EqualFold(string(lower), string(r)) {
			return lower
		}
		return r // Keep a letter such as İ, because encoding/json does not match it with its lower case, i.
	}, key)
}

// qualifier matches the unstable parts of a generic type's name: "shop." and "·1" in Box[shop.Item·1]. The compiler
// adds such a number to a type that is declared inside a function.
var qualifier = lazy.Regexp(`[^][*, ]*\.|·\d+`)

// bareName returns a type's name without any package names, so that moving code does not change the schema.
func bareName(t reflect.Type) string {
	_, name := jsonshape.DeclaredAs(t)
	return qualifier().ReplaceAllString(name, "")
}
