package dotnet

import (
	"math"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// JSONReader reads JSON token by token, like the library that a real server uses. It also accepts names without quotes,
// single quotes, extra commas, hexadecimal and octal numbers, and control characters in strings. It does not check the
// text after the last token that was read.
type JSONReader struct {
	rest  string // the text that is not read yet, in UTF-8
	open  []byte // a stack with the { or [ of each object or array that is not closed yet
	state jsonState

	// Core makes the reader follow .NET Core, where a number that is too large for a float64 is infinite and no error.
	Core bool

	// The current token.
	Kind    Kind
	Text    string // the decoded member name or string
	integer int64
	literal string // is the normalized text of a number or keyword, such as "16" for 0x10
}

type jsonState uint8

const (
	jsonValue jsonState = iota // a value follows
	jsonName                   // the reader expects the key of an object member next
	jsonAfter                  // a value was read, so a comma or a closing bracket follows
)

// Kind is the kind of a token.
type Kind uint8

// The kinds of tokens.
const (
	Nothing Kind = iota // the end of the text, or an error
	Object
	ObjectEnd
	Array
	ArrayEnd
	Member // a member name
	Text
	Integer // an integer that fits 64 bits
	Number  // any other number
	Boolean
	Null
	Undefined
	Comment
)

// NewJSONReader returns a reader for bytes. A byte order mark is skipped.
func NewJSONReader(data []byte) *JSONReader {
	return &JSONReader{rest: DecodeUTF8(strings.TrimPrefix(string(data), "\ufeff"))}
}

// NewTextReader returns a reader for a string. A byte order mark is not skipped, and is therefore an error.
func NewTextReader(data []byte) *JSONReader { return &JSONReader{rest: DecodeUTF8(string(data))} }

// Next reads a token. It returns false at the end and at an error.
func (r *JSONReader) Next() bool {
	if r.read() {
		return true
	}
	r.Kind = Nothing
	return false
}

func (r *JSONReader) read() bool {
	for {
		r.skipSpace()
		if r.rest == "" {
			return false
		}

		c := r.rest[0]
		isClosing := c == '}' || (c == ']' && r.state == jsonAfter)
		switch {
		case c == '/':
			return r.comment()
		case r.state == jsonValue:
			return r.value(c)
		case isClosing:
			return r.closeContainer(c)
		case r.state == jsonName:
			return r.name(c)
		case c == ',' && len(r.open) > 0:
			r.rest = r.rest[1:]
			r.state = jsonName
			if r.open[len(r.open)-1] == '[' {
				r.state = jsonValue
			}
		default:
			return false
		}
	}
}

// skipSpace skips white space as .NET defines it, and NUL characters.
func (r *JSONReader) skipSpace() {
	r.rest = strings.TrimLeftFunc(r.rest, func(c rune) bool { return c == 0 || unicode.IsSpace(c) })
}

// Ends reports whether only a comment follows, or nothing.
func (r *JSONReader) Ends() bool {
	r.skipSpace()
	return r.rest == "" || r.Is(Comment)
}

// Rest returns the text after the current token.
func (r *JSONReader) Rest() string { return r.rest }

// Is reads a token and reports whether it is of this kind.
func (r *JSONReader) Is(kind Kind) bool { return r.Next() && r.Kind == kind }

// accept consumes the next n bytes of input as a token of the given kind. It always returns true.
func (r *JSONReader) accept(n int, kind Kind) bool {
	r.literal = r.rest[:n]
	r.rest = r.rest[n:]
	r.Kind = kind
	r.state = jsonAfter
	return true
}

func (r *JSONReader) comment() bool {
	ok := true
	switch {
	case strings.HasPrefix(r.rest, "/*"):
		_, r.rest, ok = strings.Cut(r.rest[2:], "*/")
	case strings.HasPrefix(r.rest, "//"):
		r.rest = strings.TrimLeftFunc(r.rest, func(c rune) bool { return c != '\r' && c != '\n' })
	default:
		return false
	}
	r.Kind = Comment
	return ok
}

func (r *JSONReader) closeContainer(c byte) bool {
	kind, opener := ObjectEnd, byte('{')
	if c == ']' {
		kind, opener = ArrayEnd, '['
	}

	last := len(r.open) - 1
	if last < 0 || r.open[last] != opener {
		return false
	}
	r.open = r.open[:last]
	return r.accept(1, kind)
}

// name reads an object's member name, quoted or not, and the colon after it. c is the name's first byte.
func (r *JSONReader) name(c byte) bool {
	if c == '"' || c == '\'' {
		if !r.quoted() {
			return false
		}
	} else {
		end := strings.IndexFunc(r.rest, func(c rune) bool {
			return !unicode.IsLetter(c) && !unicode.IsDigit(c) && c != '_' && c != '$'
		})
		if end <= 0 {
			return false
		}
		r.Text = r.rest[:end]
		r.rest = r.rest[end:]
	}

	r.skipSpace()
	if !strings.HasPrefix(r.rest, ":") {
		return false
	}

	r.rest = r.rest[1:]
	r.Kind = Member
	r.state = jsonValue
	return true
}

func (r *JSONReader) value(c byte) bool {
	switch c {
	case '"', '\'':
		if !r.quoted() {
			return false
		}
		return r.accept(0, Text)
	case '{', '[':
		r.open = append(r.open, c)
		kind, state := Object, jsonName
		if c == '[' {
			kind, state = Array, jsonValue
		}
		r.accept(1, kind)
		r.state = state
		return true
	case ']':
		return r.closeContainer(c)
	case ',': // the value is missing, as in [1,,2]; leave the comma for the next read
		r.accept(0, Undefined)
		r.literal = "undefined"
		return true
	}

	for _, w := range jsonWords {
		if strings.HasPrefix(r.rest, w.text) && endsToken(r.rest[len(w.text):]) {
			r.accept(len(w.text), w.kind)
			r.literal = w.written
			return true
		}
	}
	return r.number(c)
}

// jsonWords lists the keywords that the server's lenient JSON parser accepts, each with the form that it outputs.
var jsonWords = []struct {
	text, written string
	kind          Kind
}{
	{"true", "true", Boolean},
	{"false", "false", Boolean},
	{"null", "null", Null},
	{"undefined", "undefined", Undefined},
	{"NaN", `"NaN"`, Number},
	{"Infinity", `"Infinity"`, Number},
	{"-Infinity", `"-Infinity"`, Number},
}

// endsToken reports whether s, the input after a keyword or number, is empty or starts with a valid delimiter.
func endsToken(s string) bool {
	c, _ := utf8.DecodeRuneInString(s)
	return s == "" || strings.ContainsRune("}],/\x00", c) || unicode.IsSpace(c)
}

var (
	jsonInt   = lazy.Regexp(`^-?[0-9]+$`)
	jsonFloat = lazy.Regexp(`^-?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?$`)
)

func (r *JSONReader) number(c byte) bool {
	isDigit := '0' <= c && c <= '9'
	if c != '-' && c != '.' && !isDigit {
		return false
	}

	n := len(r.rest) - len(strings.TrimLeft(r.rest, "-+.0123456789abcdefABCDEFxX"))
	digits := r.rest[:n]
	if !endsToken(r.rest[n:]) {
		return false
	}
	r.accept(n, Integer)

	var err error
	switch {
	case n > 1 && c == '0' && !strings.Contains(".eE", digits[1:2]): // like .NET, accept octal (010) and hex (0x10)
		base := 8
		if digits[1] == 'x' || digits[1] == 'X' {
			base, digits = 16, digits[2:]
		}
		var bits uint64
		bits, err = strconv.ParseUint(digits, base, 64)
		r.integer = int64(bits)

	case jsonInt().MatchString(digits):
		r.integer, err = strconv.ParseInt(digits, 10, 64)
		if err != nil {
			r.Kind = Number
			return true
		}

	case jsonFloat().MatchString(digits):
		var f float64
		f, err = strconv.ParseFloat(digits, 64)
		r.Kind = Number
		switch {
		case err == nil:
			r.literal = formatFloat(f)
		case f > 0:
			r.literal = `"Infinity"`
		default:
			r.literal = `"-Infinity"`
		}
		return err == nil || r.Core
	default:
		return false
	}

	r.literal = strconv.FormatInt(r.integer, 10)
	return err == nil
}

// quoted reads a string in quotes.
func (r *JSONReader) quoted() bool {
	quote, rest := r.rest[0], r.rest[1:]
	var b strings.Builder
	for {
		end := strings.IndexAny(rest, `\`+string(quote))
		if end < 0 {
			return false
		}

		b.WriteString(rest[:end])
		c := rest[end]
		rest = rest[end+1:]
		if c == quote {
			r.Text = b.String()
			r.rest = rest
			return true
		}

		n := unescape(&b, rest)
		if n == 0 {
			return false
		}
		rest = rest[n:]
	}
}

// unescape decodes the JSON escape sequence at the start of s, whose backslash is already consumed, and writes the
// character to b. It returns the number of bytes used, or 0 if the sequence is invalid.
func unescape(b *strings.Builder, s string) int {
	if s == "" {
		return 0
	}
	if i := strings.IndexByte(`bfnrt"'/\`, s[0]); i >= 0 {
		b.WriteByte("\b\f\n\r\t\"'/\\"[i])
		return 1
	}

	high, ok := escapedUnit(s)
	if !ok {
		return 0
	}

	if utf16.IsSurrogate(high) && strings.HasPrefix(s[5:], `\`) {
		if low, ok := escapedUnit(s[6:]); ok {
			if pair := utf16.DecodeRune(high, low); pair != unicode.ReplacementChar {
				b.WriteRune(pair)
				return 11
			}
		}
	}

	b.WriteRune(high) // if this is an unpaired surrogate, WriteRune writes U+FFFD instead
	return 5
}

// escapedUnit decodes the UTF-16 code unit of a \uXXXX escape. s starts after the backslash.
func escapedUnit(s string) (rune, bool) {
	if len(s) < 5 || s[0] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(s[1:5], 16, 16)
	return rune(n), err == nil
}

// SkipValue reads to the end of the next value.
func (r *JSONReader) SkipValue() bool {
	for depth := len(r.open); r.Next(); {
		if len(r.open) == depth {
			return true
		}
	}
	return false
}

// WholeNumber reads an integer that fits 64 bits.
func (r *JSONReader) WholeNumber(n *int64) bool {
	ok := r.Is(Integer)
	*n = r.integer
	return ok
}

// maxSeconds is the longest duration that a .NET TimeSpan can hold, in seconds.
const maxSeconds int64 = math.MaxInt64 / TicksPerSecond

// Seconds reads a number of seconds that is a valid time span of .NET.
func (r *JSONReader) Seconds(n *int64) bool {
	return r.WholeNumber(n) && *n >= -maxSeconds && *n <= maxSeconds
}
