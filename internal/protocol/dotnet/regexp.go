package dotnet

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrNoTranslation is matched by the error for a pattern that may be valid in .NET, but that Go's regexp cannot express,
// such as one with a lookahead.
var ErrNoTranslation = errors.New("has no equivalent in Go")

// maxChar is the largest character of .NET, whose strings are in UTF-16.
const maxChar = 0xffff

// Regexp is a regular expression of .NET, translated for Go's regexp. It is safe for concurrent use.
//
// Go's \b knows only ASCII, and its $ does not match before a final line feed. So in a text for which that matters, each
// character is framed by two others that make \b, ^ and $ behave as in .NET, and which the expression skips.
type Regexp struct {
	plain, framed *regexp.Regexp
	framesLines   bool // each line feed is framed by line feeds, and not only a final one
	size          int
}

// CompileRegexp compiles a pattern. An error that does not match ErrNoTranslation means that .NET refuses the pattern too.
func CompileRegexp(pattern string) (*Regexp, error) {
	t := translate(pattern)
	if t.err != nil {
		return nil, t.err
	}
	plain := strings.ReplaceAll(t.out.String(), frame, "")
	tree, err := syntax.Parse(plain, syntax.Perl)
	if err != nil {
		return nil, explainSyntax(err)
	}
	framed, err := regexp.Compile(`(?ms)\A(?:...)*?(?:` + strings.ReplaceAll(t.out.String(), frame, ".") + ")")
	if err != nil {
		return nil, explainSyntax(err)
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}
	return &Regexp{plain: regexp.MustCompile(plain), framed: framed, framesLines: t.hasLineEnd, size: len(program.Inst)}, nil
}

// explainSyntax removes the translated pattern from an error of Go's parser, and tells Go's limits from mistakes.
func explainSyntax(err error) error {
	var invalid *syntax.Error
	if !errors.As(err, &invalid) {
		return err
	}
	switch invalid.Code {
	case syntax.ErrInvalidRepeatSize, syntax.ErrNestingDepth, syntax.ErrLarge:
		return fmt.Errorf("this number of repetitions or nested groups %w", ErrNoTranslation)
	default:
		return errors.New(invalid.Code.String())
	}
}

// Size returns the most steps that a match takes for each character.
func (r *Regexp) Size() int { return r.size }

// MatchString reports whether text contains a match.
func (r *Regexp) MatchString(text string) bool {
	for i := range len(text) {
		if text[i] >= utf8.RuneSelf || text[i] == '\n' {
			return r.framed.MatchReader(&framedText{chars: UTF16(text), framesLines: r.framesLines})
		}
	}
	return r.plain.MatchString(text)
}

// UTF16 returns the UTF-16 code units of text, which are its characters in .NET.
func UTF16(text string) []rune {
	chars := make([]rune, 0, len(text))
	for _, r := range text {
		if r > maxChar {
			high, low := utf16.EncodeRune(r)
			chars, r = append(chars, high), low
		}
		chars = append(chars, r)
	}
	return chars
}

// framedText returns each character between its two frames.
type framedText struct {
	chars       []rune
	framesLines bool
	read        int
}

func (t *framedText) ReadRune() (r rune, size int, err error) {
	at, part := t.read/3, t.read%3
	if at == len(t.chars) {
		return 0, 0, io.EOF
	}
	t.read++
	c := t.chars[at]
	isLineBreak := part == 2 || t.framesLines || at == len(t.chars)-1 // ^ looks at the second frame, and $ at the first
	switch {
	case part == 1:
		return c, 1, nil
	case continuesWord(c):
		return 'w', 1, nil
	case c == '\n' && isLineBreak:
		return '\n', 1, nil
	}
	return ' ', 1, nil
}

// continuesWord reports whether a character is part of a word for \b. Unlike \w, this includes the joiners.
func continuesWord(c rune) bool {
	return unicode.In(c, unicode.L, unicode.Mn, unicode.Nd, unicode.Pc, unicode.Join_Control)
}
