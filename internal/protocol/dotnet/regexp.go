package dotnet

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrNoTranslation is wrapped by the error for a pattern that may be valid in .NET, but that a Regexp cannot apply,
// such as a pattern with a lookahead.
var ErrNoTranslation = errors.New("has no equivalent in Go")

// Regexp is a regular expression of .NET that is applied in linear time. It is safe for concurrent use.
//
// It differs from a regular expression of Go in these points: \w, \d, \s and \b know all of Unicode, $ also matches
// before a final line feed, and a character above U+FFFF counts as two.
type Regexp struct {
	plain *regexp.Regexp // is used if the input is ASCII without line feeds, where Go and .NET behave alike
	prog  *syntax.Prog   // the pattern for our own matcher, which handles all other input by .NET's rules
}

// CompileRegexp compiles a pattern. If the error does not match ErrNoTranslation, .NET rejects the pattern too.
func CompileRegexp(pattern string) (*Regexp, error) {
	tree, err := parseRegexp(pattern)
	if err != nil {
		return nil, err
	}

	// Call regexp.Compile first, because it rejects huge patterns. syntax.Compile below has no size limit.
	plain, err := regexp.Compile(forPlainText(tree).String())
	if err != nil {
		return nil, fmt.Errorf("this number of repetitions or nested groups %w", ErrNoTranslation)
	}

	prog, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}
	return &Regexp{plain: plain, prog: prog}, nil
}

// Size returns the most steps that a match takes for each character.
func (r *Regexp) Size() int { return len(r.prog.Inst) }

// forPlainText returns a copy of a parsed pattern that Go's regexp package can compile. The copy is equivalent only for
// ASCII text without line feeds.
func forPlainText(tree *syntax.Regexp) *syntax.Regexp {
	if tree.Op == opEndOfLastLine {
		return &syntax.Regexp{Op: syntax.OpEndText}
	}

	plain := &syntax.Regexp{Op: tree.Op, Min: tree.Min, Max: tree.Max}
	for i := 0; i < len(tree.Rune) && tree.Rune[i] < utf8.RuneSelf; i += 2 {
		plain.Rune = append(plain.Rune, tree.Rune[i], min(tree.Rune[i+1], utf8.RuneSelf-1))
	}
	for _, sub := range tree.Sub {
		plain.Sub = append(plain.Sub, forPlainText(sub))
	}
	return plain
}

// isPlainText reports whether a string has only ASCII characters, and no line feed.
func isPlainText(text string) bool {
	for i := range len(text) {
		if text[i] >= utf8.RuneSelf || text[i] == '\n' {
			return false
		}
	}
	return true
}

// UTF16 returns the UTF-16 code units of text, which are its characters in .NET.
func UTF16(text string) []rune {
	chars := make([]rune, 0, len(text))
	for _, r := range text {
		if r > maxChar {
			high, low := utf16.EncodeRune(r)
			chars = append(chars, high)
			r = low
		}
		chars = append(chars, r)
	}
	return chars
}

// MatchString reports whether text contains a match.
func (r *Regexp) MatchString(text string) bool {
	if isPlainText(text) {
		return r.plain.MatchString(text)
	}
	return r.simulate(UTF16(text))
}

// simulate reports whether text contains a match. It interprets the compiled pattern as an NFA, following all paths at
// once. Go's regexp package cannot do this job: its \b knows only ASCII, and it lacks .NET's $, which also matches
// before a final line feed.
func (r *Regexp) simulate(text []rune) bool {
	visited := make([]int, len(r.prog.Inst)) // for each instruction, the last text position at which it ran, plus 1
	var now, next []uint32

	for at := range len(text) + 1 {
		now, next = append(next, uint32(r.prog.Start)), now
		for len(now) > 0 {
			pc := now[len(now)-1]
			now = now[:len(now)-1]
			if visited[pc] > at {
				continue
			}
			visited[pc] = at + 1

			inst := &r.prog.Inst[pc]
			switch inst.Op {
			case syntax.InstMatch:
				return true
			case syntax.InstFail:
			case syntax.InstAlt, syntax.InstAltMatch:
				now = append(now, inst.Out, inst.Arg)
			case syntax.InstNop, syntax.InstEmptyWidth, syntax.InstCapture:
				if assertionHolds(inst, text, at) {
					now = append(now, inst.Out)
				}
			default:
				if at < len(text) && inst.MatchRune(text[at]) {
					next = append(next, inst.Out)
				}
			}
		}
	}
	return false
}

// assertionHolds reports whether a zero-width assertion, such as ^ or \b, is true at an index in the text. It
// also accepts a no-op instruction, which is always true.
func assertionHolds(inst *syntax.Inst, text []rune, at int) bool {
	// Match .NET's $ and \Z. Go has no instruction for them, so our parser uses InstCapture as a stand-in.
	if inst.Op == syntax.InstCapture {
		isBeforeFinalLineFeed := at == len(text)-1 && text[at] == '\n'
		return at == len(text) || isBeforeFinalLineFeed
	}

	switch syntax.EmptyOp(inst.Arg) {
	case syntax.EmptyBeginText:
		return at == 0
	case syntax.EmptyEndText:
		return at == len(text)
	case syntax.EmptyBeginLine:
		return at == 0 || text[at-1] == '\n'
	case syntax.EmptyEndLine:
		return at == len(text) || text[at] == '\n'
	case syntax.EmptyWordBoundary:
		return isWordBoundary(text, at)
	case syntax.EmptyNoWordBoundary:
		return !isWordBoundary(text, at)
	}
	return true
}

// isWordBoundary reports whether \b matches at a position.
func isWordBoundary(text []rune, at int) bool {
	return (at > 0 && isWordChar(text[at-1])) != (at < len(text) && isWordChar(text[at]))
}
