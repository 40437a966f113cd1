package dotnet

import (
	"fmt"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// token matches the next escape sequence or single character of a regular expression.
var token = lazy.Regexp(`(?s)^(?:\\[pP]\{[\w-]+\}|\\u[[:xdigit:]]{4}|\\c.|\\?.)`)

var posixClass = lazy.Regexp(`^\[:\^?[a-z]+:\]`)

// rewrite returns a pattern in which each character, escape sequence and POSIX class is replaced by what the callback
// returns for it. The callback is also told whether that part is inside a character class.
func rewrite(pattern string, replace func(part string, inClass bool) string) string {
	var b strings.Builder
	depth := 0   // how many character classes are open
	members := 0 // how many items the innermost class has so far
	previous := ""

	for pattern != "" {
		part := token().FindString(pattern)
		if name := posixClass().FindString(pattern); name != "" && depth > 0 && replace(name, true) != name {
			part = name
		}

		isSubtraction := previous == "-" && members > 1 // as in [a-z-[aeiou]]
		opensClass := part == "[" && (depth == 0 || isSubtraction)
		switch {
		case opensClass:
			depth++
			members = 0
			if strings.HasPrefix(pattern, "[^") {
				part = "[^"
			}
		case part == "]" && depth > 0 && members > 0:
			depth--
		default:
			members++
		}

		b.WriteString(replace(part, depth > 0))
		pattern = pattern[len(part):]
		previous = part
	}
	return b.String()
}

// inClass formats the set as the inside of a .NET character class, such as \u0041-\u005A, without the brackets.
func (s charSet) inClass() string {
	var b strings.Builder
	for r := range slices.Chunk(s, 2) {
		_, _ = fmt.Fprintf(&b, `\u%04X-\u%04X`, r[0], min(r[1], maxChar))
	}
	return b.String()
}

// ExpandPOSIXClasses replaces each POSIX class, such as [:alpha:] in [[:alpha:]], by its ranges. .NET accepts such a
// pattern but treats the name as a list of characters.
func ExpandPOSIXClasses(pattern string) string {
	if !strings.Contains(pattern, "[:") {
		return pattern
	}

	return rewrite(pattern, func(part string, _ bool) string {
		if strings.HasPrefix(part, "[:") {
			if class, err := syntax.Parse("["+part+"]", syntax.Perl); err == nil {
				return charSet(class.Rune).inClass()
			}
		}
		return part
	})
}

// ExpandUnicode replaces named blocks such as \p{IsGreek} by their ranges, and characters above U+FFFF by their halves
// in UTF-16. The result means the same in .NET, and suits a parser that knows neither.
func ExpandUnicode(pattern string) string {
	return rewrite(pattern, func(part string, inClass bool) string {
		if last, _ := utf8.DecodeLastRuneInString(part); last > maxChar {
			halves := UTF16(string(last))
			return fmt.Sprintf(`\u%04X\u%04X`, halves[0], halves[1])
		}

		_, name, _ := strings.Cut(strings.TrimSuffix(part, "}"), "{")
		block, isBlock := blocks[name]
		if !isBlock {
			return part
		}

		if part[1] == 'P' {
			block = block.negated()
		}
		if inClass {
			return block.inClass()
		}
		return "[" + block.inClass() + "]"
	})
}

var surrogate = lazy.Regexp(`^\\u[dD][89a-fA-F]`)

// ForRegexp2 prepares a pattern for the engine regexp2. It applies ExpandUnicode, and then protects UTF-16 surrogates.
// The engine searches and compares literals and classes as Go strings, in which every surrogate becomes U+FFFD. So each
// surrogate is put in a class with a large range of its own, whose characters never occur in UTF-16 text. A
// surrogate that ends a range is left as it is.
func ForRegexp2(pattern string) string {
	const first = 0xF0000
	previous, last := "", first+1000
	return rewrite(ExpandUnicode(pattern), func(part string, inClass bool) string {
		endsRange := inClass && previous == "-"
		previous = part
		if endsRange || !surrogate().MatchString(part) {
			return part
		}

		last++
		members := fmt.Sprintf("%c-%c%s", first, last, part)
		if inClass {
			return members
		}
		return "[" + members + "]"
	})
}
