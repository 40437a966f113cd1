package dotnet

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"regexp/syntax"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrBacktracking is matched by the error for a pattern that may be valid in .NET, but that a Regexp cannot apply, such as
// one with a lookahead.
var ErrBacktracking = errors.New("needs a backtracking engine")

// Regexp is a regular expression of .NET that is applied in linear time. It is safe for concurrent use.
//
// It differs from a regular expression of Go in these points: \w, \d, \s and \b know all of Unicode, $ also matches before
// a final line feed, and a character above U+FFFF counts as two.
type Regexp struct {
	plain *regexp.Regexp // for the usual text, where these points do not matter
	prog  *syntax.Prog   // for all others
}

// CompileRegexp compiles a pattern. An error that does not match ErrBacktracking means that .NET refuses the pattern too.
func CompileRegexp(pattern string) (*Regexp, error) {
	tree, err := parseRegexp(pattern)
	if err != nil {
		return nil, err
	}
	plain, err := regexp.Compile(forPlainText(tree).String()) // this also limits the size of prog
	if err != nil {
		return nil, fmt.Errorf("this number of repetitions or nested groups %w", ErrBacktracking)
	}
	prog, err := syntax.Compile(tree.Simplify())
	return &Regexp{plain: plain, prog: prog}, err
}

// forPlainText returns a copy of a tree that has the same result for a plain text.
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

// isPlainText reports whether a text has only ASCII characters, and no line feed.
func isPlainText(text string) bool {
	for i := range len(text) {
		if text[i] >= utf8.RuneSelf || text[i] == '\n' {
			return false
		}
	}
	return true
}

// AppendUTF16 appends the UTF-16 code units of text, which are its characters in .NET.
func AppendUTF16(chars []rune, text string) []rune {
	for _, r := range text {
		if r > maxChar {
			high, low := utf16.EncodeRune(r)
			chars, r = append(chars, high), low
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
	found, _ := r.simulate(text, math.MaxInt)
	return found
}

// fewSteps is how many steps are not worth counting. They take some microseconds.
const fewSteps = 4096

// MatchWithin is MatchString with a limit on the work. If steps is above the limit, found means nothing.
func (r *Regexp) MatchWithin(text string, limit int) (found bool, steps int) {
	if len(text) < fewSteps/len(r.prog.Inst) {
		return r.MatchString(text), 0
	}
	return r.simulate(text, limit)
}

// simulate follows all paths through the program at once, character by character.
func (r *Regexp) simulate(s string, limit int) (found bool, steps int) {
	text := AppendUTF16(make([]rune, 0, 64), s)
	steps = len(r.prog.Inst) / 16            // for clearing visited
	visited := make([]int, len(r.prog.Inst)) // one more than the last position at which an instruction ran
	var now, next []uint32
	for at := 0; at <= len(text) && steps <= limit; at++ {
		now, next = append(next, uint32(r.prog.Start)), now
		for len(now) > 0 {
			pc := now[len(now)-1]
			if now = now[:len(now)-1]; visited[pc] > at {
				continue
			}
			visited[pc], steps = at+1, steps+1
			switch inst := &r.prog.Inst[pc]; inst.Op {
			case syntax.InstMatch:
				return true, steps
			case syntax.InstFail:
			case syntax.InstAlt, syntax.InstAltMatch:
				now = append(now, inst.Out, inst.Arg)
			case syntax.InstNop, syntax.InstEmptyWidth, syntax.InstCapture:
				if holds(inst, text, at) {
					now = append(now, inst.Out)
				}
			default:
				if at < len(text) && inst.MatchRune(text[at]) {
					next = append(next, inst.Out)
				}
			}
		}
	}
	return false, steps
}

// holds reports whether the condition of an instruction that takes no character is true at a position.
func holds(inst *syntax.Inst, text []rune, at int) bool {
	if inst.Op == syntax.InstCapture { // see opEndOfLastLine
		return at == len(text) || at == len(text)-1 && text[at] == '\n'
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
		return IsWordBoundary(text, at)
	case syntax.EmptyNoWordBoundary:
		return !IsWordBoundary(text, at)
	}
	return true
}

// IsWordBoundary reports whether \b matches at a position.
func IsWordBoundary(text []rune, at int) bool {
	return (at > 0 && continuesWord(text[at-1])) != (at < len(text) && continuesWord(text[at]))
}
