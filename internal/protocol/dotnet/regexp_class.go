package dotnet

import (
	"cmp"
	"regexp/syntax"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/goeventstore/eventstore/internal/base/lazy"
)

// maxChar is the highest character code in a pattern. We mimic .NET regular expressions, which match 16-bit units.
const maxChar = 0xffff

// charSet is an immutable set of characters, stored as pairs of the first and last character of each range. The ranges
// are sorted, and neither overlap nor touch.
type charSet []rune

func (s charSet) tree() *syntax.Regexp { return &syntax.Regexp{Op: syntax.OpCharClass, Rune: s} }

// setOf builds a character set by sorting and merging ranges, which are given as pairs of first and last character.
func setOf(ranges []rune) (s charSet) {
	for _, r := range slices.SortedFunc(slices.Chunk(ranges, 2), func(a, b []rune) int { return cmp.Compare(a[0], b[0]) }) {
		last := len(s) - 1
		if last > 0 && r[0] <= s[last]+1 {
			s[last] = max(s[last], r[1])
		} else {
			s = append(s, r...)
		}
	}
	return s
}

func (s charSet) negated() (others charSet) {
	var next rune
	for r := range slices.Chunk(s, 2) {
		if r[0] > next {
			others = append(others, next, r[0]-1)
		}
		next = r[1] + 1
	}

	if next <= maxChar {
		others = append(others, next, maxChar)
	}
	return others
}

// lazySet returns a function that converts Unicode tables to one character set on its first call, and caches the
// result. Characters above U+FFFF are left out.
func lazySet(tables ...*unicode.RangeTable) func() charSet {
	return sync.OnceValue(func() charSet {
		var ranges []rune
		for _, table := range tables {
			for _, r := range table.R16 {
				for c := rune(r.Lo); c <= rune(r.Hi); c += rune(r.Stride) {
					if r.Stride == 1 {
						ranges = append(ranges, c, rune(r.Hi))
						break
					}
					ranges = append(ranges, c, c)
				}
			}
		}
		return setOf(ranges)
	})
}

var (
	wordTables = []*unicode.RangeTable{unicode.L, unicode.Mn, unicode.Nd, unicode.Pc}
	shorthands = map[string]func() charSet{
		"w": lazySet(wordTables...),
		"d": lazySet(unicode.Nd),
		"s": lazySet(unicode.White_Space),
	}
	casedLetters = lazySet(unicode.Lu, unicode.Ll, unicode.Lt)
	categories   = sync.OnceValue(func() map[string]func() charSet {
		sets := make(map[string]func() charSet)
		for name, table := range unicode.Categories {
			sets[name] = lazySet(table)
		}
		delete(sets, "LC")
		return sets
	})
	setName = lazy.Regexp(`^(?:([wdsWDS])|[pP]\{([\w-]+)\})`)
)

// isWordChar reports whether \b treats c as part of a word. That is true for everything that \w matches, and for the
// zero-width joiner and non-joiner.
func isWordChar(c rune) bool {
	return unicode.In(c, wordTables...) || c == '\u200c' || c == '\u200d'
}

// namedSet parses a predefined character class such as \w or \p{Lu}, if that is next in the pattern. The backslash is
// already consumed.
func (p *regexpParser) namedSet() (s charSet, found bool) {
	m := p.take(setName())
	if m == nil {
		return nil, false
	}

	name := m[2]
	block, isBlock := blocks[name]
	isCased := name == "Lu" || name == "Ll" || name == "Lt"
	switch {
	case name == "":
		s = shorthands[strings.ToLower(m[1])]()
	case p.flags.ignoreCase && isCased:
		s = casedLetters()
	case categories()[name] != nil:
		s = categories()[name]()
	case isBlock && m[0][0] == 'P':
		return p.folded(block.negated()), true
	case isBlock:
		return p.folded(block), true
	default:
		p.fail("unknown Unicode category or block %s", name)
	}

	if unicode.IsUpper(rune(m[0][0])) {
		s = s.negated()
	}
	return s, true
}

// otherCases returns the lookup table for case-insensitive matching. It pairs each character with every other character
// that has the same lower case, and is sorted by the first element.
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

// chars returns the characters from first to last. If the pattern ignores case, a-c also includes A-C.
func (p *regexpParser) chars(first, last rune) charSet { return p.folded(charSet{first, last}) }

// folded returns s extended by the other cases of its characters, if the pattern currently ignores case.
func (p *regexpParser) folded(s charSet) charSet {
	if !p.flags.ignoreCase {
		return s
	}

	ranges, pairs := slices.Clone(s), otherCases()
	for r := range slices.Chunk(s, 2) {
		i, _ := slices.BinarySearchFunc(pairs, r[0], func(pair [2]rune, c rune) int { return cmp.Compare(pair[0], c) })
		for ; i < len(pairs) && pairs[i][0] <= r[1]; i++ {
			other := pairs[i][1]
			if other < r[0] || other > r[1] {
				ranges = append(ranges, other, other)
			}
		}
	}
	return setOf(ranges)
}

// class parses a character class such as [^a-z], whose opening bracket is already consumed.
func (p *regexpParser) class() charSet {
	defer p.nest()()

	var ranges []rune
	var without charSet
	negate := p.skip("^")
	for isFirst := true; isFirst || !p.hasPrefix("]"); isFirst = false {
		switch {
		case !p.hasMore():
			p.fail("missing closing ]")
			return nil
		case !isFirst && p.hasPrefix("-["):
			without = p.subtraction()
		default:
			ranges = append(ranges, p.classMember()...)
		}
	}
	p.skip("]")

	s := setOf(ranges)
	if negate {
		s = s.negated()
	}
	if without != nil {
		s = setOf(append(s.negated(), without...)).negated()
	}
	return s
}

// subtraction reads the end of a class such as [a-z-[aeiou]], and returns the characters to leave out.
func (p *regexpParser) subtraction() charSet {
	p.skip("-[")
	without := p.class()
	if p.hasMore() && !p.hasPrefix("]") {
		p.fail("a subtraction must be the last part of its class")
	}
	return without
}

// classMember parses one item between the brackets of a character class, such as a, a-z or \w.
func (p *regexpParser) classMember() charSet {
	if p.hasPrefix(`\-`) { // an escaped hyphen cannot start a range
		p.skip(`\-`)
		return charSet{'-', '-'}
	}

	first := p.char()
	if first == '\\' {
		s, found := p.namedSet()
		if found {
			return s
		}
		first = p.escapedChar()
	}
	if !p.hasPrefix("-") || p.hasPrefix("-]") || p.hasPrefix("-[") {
		return p.chars(first, first)
	}

	p.skip("-")
	last := p.char()
	if last == '\\' {
		last = p.escapedChar()
	}
	if last < first {
		p.fail("the range %c-%c is in reverse order", first, last)
		return nil
	}
	return p.chars(first, last)
}
