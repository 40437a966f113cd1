package dotnet

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// frame stands in a translation where a framed text has a frame. A translation has all literal characters as escapes.
const frame = "\x00"

const nameSyntax = `(?:[1-9]\d{0,8}|[\pL\p{Mn}\p{Pc}][\pL\p{Mn}\p{Nd}\p{Pc}]*)`

var (
	blank       = regexp.MustCompile(`^(?:[ \t\n\f\r]+|#.*)`)
	comment     = regexp.MustCompile(`^\(\?#[^)]*\)`)
	operator    = regexp.MustCompile(`^(?:[|*+?]|\\[AzbB])`) // these mean the same in Go
	counts      = regexp.MustCompile(`^\{0*(\d+)(?:(,)(?:0*(\d+))?)?\}`)
	options     = regexp.MustCompile(`^\(\?([-+imnsxIMNSX]+)([:)])`)
	group       = regexp.MustCompile(`^\((?:\?(?::|<` + nameSyntax + `>|'` + nameSyntax + `'))?`)
	unsupported = regexp.MustCompile(`^(?:\(\?(?:[=!>(]|<[=!]|[<'][\pL\p{Mn}\p{Nd}\p{Pc}]*-)|\\(?:k|<` + nameSyntax + `>|'` + nameSyntax + `'))`)
	setName     = regexp.MustCompile(`^\\(?:([wdsWDS])|([pP])\{([\w-]+)\})`)
	charCode    = regexp.MustCompile(`^(?:x([[:xdigit:]]{2})|u([[:xdigit:]]{4})|(0[0-7]{0,2}))`)
)

// shorthands has the members of \w and its like, in the syntax of a class of Go.
var shorthands = map[string]string{
	"d": `\p{Nd}`,
	"D": `\P{Nd}`,
	"s": `\t-\r\x85\pZ`,
	"S": `\x00-\x08\x0e-\x1f\x7f-\x84\x86-\x9f\pL\pM\pN\pP\pS\p{Cf}\p{Cn}\p{Co}\p{Cs}`,
	"w": `\pL\p{Mn}\p{Nd}\p{Pc}`,
	"W": `\p{Mc}\p{Me}\p{Nl}\p{No}\p{Pd}\p{Pe}\p{Pf}\p{Pi}\p{Po}\p{Ps}\pS\pZ\pC`,
}

// translation writes a pattern of .NET in the syntax of Go, in which each character is a class between two frames. It
// leaves it to Go's parser to check the operators.
type translation struct {
	rest  string // is empty after an error
	out   strings.Builder
	err   error // the first one
	flags regexpFlags
	outer []regexpFlags // of each open group

	hasLineEnd, hasTextEnd bool // $ with and without the option m
}

// regexpFlags are the options i, m, s and x.
type regexpFlags struct{ ignoreCase, multiline, singleline, ignoreSpace bool }

func translate(pattern string) *translation {
	if !utf8.ValidString(pattern) {
		return &translation{err: errors.New("invalid UTF-8")}
	}
	t := &translation{rest: ExpandUnicode(pattern)}
	for t.rest != "" {
		t.out.WriteString(t.next())
	}
	if t.hasLineEnd && t.hasTextEnd {
		t.fail("$ both with and without the option m %w", ErrNoTranslation)
	}
	return t
}

func (t *translation) fail(format string, args ...any) {
	t.rest = ""
	if t.err == nil {
		t.err = fmt.Errorf(format, args...)
	}
}

func (t *translation) sees(prefix string) bool { return strings.HasPrefix(t.rest, prefix) }

func (t *translation) skip(prefix string) (found bool) {
	t.rest, found = strings.CutPrefix(t.rest, prefix)
	return found
}

// take skips the match of an anchored expression, and returns it with its groups. It returns nil if there is none.
func (t *translation) take(e *regexp.Regexp) []string {
	m := e.FindStringSubmatch(t.rest)
	if m != nil {
		t.skip(m[0])
	}
	return m
}

// next translates the next part of the pattern.
func (t *translation) next() string {
	switch {
	case t.flags.ignoreSpace && blank.MatchString(t.rest):
		t.take(blank)
		return ""
	case comment.MatchString(t.rest):
		t.take(comment)
		return ""
	case unsupported.MatchString(t.rest):
		t.fail("%s %w", t.take(unsupported)[0], ErrNoTranslation)
		return ""
	case operator.MatchString(t.rest):
		return t.take(operator)[0]
	case counts.MatchString(t.rest):
		return t.repetition(t.take(counts))
	case t.sees("("):
		return t.openGroup()
	case len(t.outer) > 0 && t.skip(")"):
		t.flags, t.outer = t.outer[len(t.outer)-1], t.outer[:len(t.outer)-1]
		return ")"
	case t.skip(")"):
		return ")"
	case t.flags.multiline && t.skip("^"):
		return "^"
	case t.skip("^"), t.skip(`\G`):
		return `\A`
	case t.flags.multiline && t.skip("$"):
		t.hasLineEnd = true
		return "$"
	case t.skip("$"), t.skip(`\Z`):
		t.hasTextEnd = true
		return "$"
	}
	return "(?:" + frame + "[" + t.members() + "]" + frame + ")"
}

// repetition translates a match of counts.
func (t *translation) repetition(m []string) string {
	least, _ := strconv.Atoi(m[1])
	most, err := strconv.Atoi(m[3])
	if err == nil && most < least {
		t.fail("the counts of %s are in reverse order", m[0])
	}
	return "{" + m[1] + m[2] + m[3] + "}"
}

// openGroup translates the beginning of a group, or options such as (?i).
func (t *translation) openGroup() string {
	outer := t.flags
	m := t.take(options)
	if m != nil {
		t.flags.set(m[1])
		if m[2] == ")" {
			return ""
		}
	} else if t.take(group)[0] == "(" && t.sees("?") {
		t.fail("unknown kind of group (%.3s", t.rest)
	}
	t.outer = append(t.outer, outer)
	return "(?:"
}

func (f *regexpFlags) set(letters string) {
	on := true
	for _, letter := range strings.ToLower(letters) {
		switch letter {
		case '-', '+':
			on = letter == '+'
		case 'i':
			f.ignoreCase = on
		case 'm':
			f.multiline = on
		case 's':
			f.singleline = on
		case 'x':
			f.ignoreSpace = on
		}
	}
}

// members translates what matches one character into the inside of a class.
func (t *translation) members() string {
	switch {
	case t.skip("[^"):
		return "^" + t.class()
	case t.skip("["):
		return t.class()
	case t.flags.singleline && t.skip("."):
		return `\x00-\x{FFFF}`
	case t.skip("."):
		return `^\n`
	case setName.MatchString(t.rest):
		return t.namedSet(t.take(setName))
	}
	c := t.char()
	return t.span(c, c)
}

// class translates the members of a class, and skips its closing bracket.
func (t *translation) class() string {
	var b strings.Builder
	for b.Len() == 0 || !t.skip("]") {
		if b.Len() > 0 && t.sees("-[") {
			t.fail("a class subtraction %w", ErrNoTranslation)
		}
		if t.rest == "" {
			t.fail("missing closing ]")
			break
		}
		b.WriteString(t.classMember())
	}
	return b.String()
}

// classMember translates a character, a range or a named set in a class.
func (t *translation) classMember() string {
	if setName.MatchString(t.rest) {
		return t.namedSet(t.take(setName))
	}
	mayBeginRange := !t.sees(`\-`)
	first := t.char()
	if !mayBeginRange || t.sees("-]") || t.sees("-[") || !t.skip("-") {
		return t.span(first, first)
	}
	return t.span(first, t.char())
}

// namedSet translates a match of setName, such as \w or \p{Lu}.
func (t *translation) namedSet(m []string) string {
	shorthand, letter, name := m[1], m[2], m[3]
	isCased := name == "Lu" || name == "Ll" || name == "Lt"
	switch {
	case shorthand != "":
		return shorthands[shorthand]
	case unicode.Categories[name] == nil || name == "LC":
		t.fail("unknown Unicode category or block %s", name)
	case t.flags.ignoreCase && isCased:
		name = "LC"
	}
	return `\` + letter + "{" + name + "}"
}

// char reads a character, which may be an escape.
func (t *translation) char() rune {
	isEscape := t.skip(`\`)
	if isEscape && charCode.MatchString(t.rest) {
		m := t.take(charCode)
		code, _ := strconv.ParseUint(m[1]+m[2], 16, 16)
		if m[3] != "" {
			code, _ = strconv.ParseUint(m[3], 8, 16)
		}
		return rune(code)
	}
	c, size := utf8.DecodeRuneInString(t.rest)
	t.rest = t.rest[size:]
	control := strings.IndexRune("abefnrtv", c)
	switch {
	case size == 0:
		t.fail("unexpected end of the pattern")
	case !isEscape:
	case control >= 0:
		return rune("\a\b\x1b\f\n\r\t\v"[control])
	case strings.ContainsRune("123456789c", c): // a backreference, an octal code or a control character
		t.fail(`\%c %w`, c, ErrNoTranslation)
	case continuesWord(c):
		t.fail(`unknown or incomplete escape \%c`, c)
	}
	return c
}

// span translates a range of characters. With the option i, it adds their other cases.
func (t *translation) span(first, last rune) string {
	members := fmt.Appendf(nil, `\x{%X}-\x{%X}`, first, last)
	if t.flags.ignoreCase {
		has := func(c rune) bool { return first <= c && c <= last }
		for _, pair := range otherCases() {
			if has(pair[0]) && !has(pair[1]) {
				members = fmt.Appendf(members, `\x{%X}`, pair[1])
			}
		}
	}
	return string(members)
}

// otherCases has each two characters that have the same lower case, in both orders. Go's option i joins more, such as s and ſ.
var otherCases = sync.OnceValue(func() (pairs [][2]rune) {
	for c := range rune(maxChar) {
		for other := unicode.SimpleFold(c); other != c; other = unicode.SimpleFold(other) {
			if unicode.ToLower(other) == unicode.ToLower(c) {
				pairs = append(pairs, [2]rune{c, other})
			}
		}
	}
	return pairs
})
