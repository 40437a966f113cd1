package pattern

import (
	"errors"
	"slices"

	"github.com/dlclark/regexp2/v2/syntax"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

// A matcher reports whether its node, and all that follows the node, matches at a position. If it returns false, it
// leaves the captures as they were.
type matcher func(at int) bool

// search is a compiled tree with the state of its current match.
type search struct {
	root     matcher
	anchored bool // a match can only begin at 0
	err      error

	text         []rune
	captures     []capture
	from         int // where the current attempt began; a node may raise it to skip attempts that would fail too
	steps, depth int
}

// capture is an entry in the history of the groups.
type capture struct {
	group, begin, end int
	removes           bool // it is no capture, but removes the latest one of the group, as (?<-name>) does
}

// keptText is the length of the longest text whose memory a search keeps.
const keptText = 1024

func newSearch(root *syntax.RegexNode) (*search, error) {
	s := &search{}
	root = root.Children[0] // the root captures the whole match
	s.root = s.compile(root, func(int) bool { return true })
	for root.T == syntax.NtConcatenate || root.T == syntax.NtAtomic {
		root = root.Children[0]
	}
	s.anchored = root.T == syntax.NtBeginning
	return s, s.err
}

// run searches a text. Beyond maxSteps every node fails, so then found means nothing.
func (s *search) run(text string) (found bool, steps int) {
	s.text, s.captures, s.steps = dotnet.AppendUTF16(s.text[:0], text), s.captures[:0], 0
	for s.from = 0; s.from <= len(s.text) && s.steps <= maxSteps; s.from++ {
		if found = s.root(s.from); found || s.anchored {
			break
		}
	}
	if cap(s.text) > keptText || cap(s.captures) > keptText {
		s.text, s.captures = nil, nil
	}
	return found, s.steps
}

// counted makes a matcher count as a step, and fail beyond the limits.
func (s *search) counted(m matcher) matcher {
	return func(at int) bool {
		if s.depth == maxDepth {
			s.steps = maxSteps
		}
		if s.steps++; s.steps > maxSteps {
			return false
		}
		s.depth++
		found := m(at)
		s.depth--
		return found
	}
}

// compile returns the matcher of a node that is followed by next.
func (s *search) compile(n *syntax.RegexNode, next matcher) matcher {
	switch n.T {
	case syntax.NtEmpty:
		return next
	case syntax.NtConcatenate, syntax.NtGroup: // in a lookbehind, the parser has reversed the children
		for _, child := range slices.Backward(n.Children) {
			next = s.compile(child, next)
		}
		return next
	default:
		return s.counted(s.compileStep(n, next))
	}
}

func (s *search) compileStep(n *syntax.RegexNode, next matcher) matcher {
	switch n.T {
	case syntax.NtOne, syntax.NtNotone, syntax.NtSet:
		return s.greedyChars(n, 1, 1, false, next)
	case syntax.NtOneloop, syntax.NtNotoneloop, syntax.NtSetloop:
		return s.greedyChars(n, n.M, n.N, true, next)
	case syntax.NtOneloopatomic, syntax.NtNotoneloopatomic, syntax.NtSetloopatomic:
		return s.greedyChars(n, n.M, n.N, false, next)
	case syntax.NtOnelazy, syntax.NtNotonelazy, syntax.NtSetlazy:
		return s.lazyChars(n, next)
	case syntax.NtMulti:
		return func(at int) bool { return s.literal(n, n.Str, at, next) }
	case syntax.NtRef:
		return func(at int) bool {
			c, found := s.latest(n.M)
			return found && s.literal(n, s.text[c.begin:c.end], at, next)
		}
	case syntax.NtAlternate:
		return s.alternatives(n, next)
	case syntax.NtLoop, syntax.NtLazyloop:
		return s.loop(n, next)
	case syntax.NtCapture:
		return s.group(n, next)
	case syntax.NtAtomic, syntax.NtPosLook, syntax.NtNegLook, syntax.NtExprCond:
		return s.atomic(n, next)
	case syntax.NtBackRefCond:
		yes, no := s.branches(n.Children, next)
		return func(at int) bool {
			if _, found := s.latest(n.M); found {
				return yes(at)
			}
			return no(at)
		}
	case syntax.NtUpdateBumpalong:
		return func(at int) bool {
			s.from = max(s.from, at)
			return next(at)
		}
	default:
		holds := s.condition(n.T)
		return func(at int) bool { return holds(at) && next(at) }
	}
}

// condition returns the test of a node that takes no characters.
func (s *search) condition(t syntax.NodeType) matcher {
	switch t {
	case syntax.NtNothing:
		return func(int) bool { return false }
	case syntax.NtBeginning, syntax.NtStart:
		return func(at int) bool { return at == 0 }
	case syntax.NtEnd:
		return func(at int) bool { return at == len(s.text) }
	case syntax.NtEndZ:
		return func(at int) bool { return at == len(s.text) || at == len(s.text)-1 && s.text[at] == '\n' }
	case syntax.NtBol:
		return func(at int) bool { return at == 0 || s.text[at-1] == '\n' }
	case syntax.NtEol:
		return func(at int) bool { return at == len(s.text) || s.text[at] == '\n' }
	case syntax.NtBoundary, syntax.NtNonboundary:
		return func(at int) bool { return dotnet.IsWordBoundary(s.text, at) == (t == syntax.NtBoundary) }
	default:
		s.err = errors.New("the pattern uses syntax that .NET does not support")
		return nil
	}
}

// direction returns -1 for a node in a lookbehind, and else 1.
func direction(n *syntax.RegexNode) int {
	if n.Options&syntax.RightToLeft != 0 {
		return -1
	}
	return 1
}

// takes reports whether a node for single characters matches the next one from a position.
func (s *search) takes(n *syntax.RegexNode, at int) bool {
	s.steps++
	if direction(n) < 0 {
		at--
	}
	if at < 0 || at >= len(s.text) || s.steps > maxSteps {
		return false
	}
	switch n.T {
	case syntax.NtOne, syntax.NtOneloop, syntax.NtOneloopatomic, syntax.NtOnelazy:
		return s.text[at] == n.Ch
	case syntax.NtNotone, syntax.NtNotoneloop, syntax.NtNotoneloopatomic, syntax.NtNotonelazy:
		return s.text[at] != n.Ch
	default:
		return n.Set.Contains(s.text[at])
	}
}

// greedyChars takes as many characters as it may. With givesBack, it then tries fewer and fewer.
func (s *search) greedyChars(n *syntax.RegexNode, least, most int, givesBack bool, next matcher) matcher {
	step := direction(n)
	return func(at int) bool {
		count := 0
		for count < most && s.takes(n, at+count*step) {
			count++
		}
		for ; count >= least; count-- {
			if found := next(at + count*step); found || !givesBack || s.steps > maxSteps {
				return found
			}
		}
		return false
	}
}

// lazyChars takes as few characters as it may, and then tries more and more.
func (s *search) lazyChars(n *syntax.RegexNode, next matcher) matcher {
	step := direction(n)
	return func(at int) bool {
		for count := 0; count < n.M || !next(at); count, at = count+1, at+step {
			if count == n.N || !s.takes(n, at) {
				return false
			}
		}
		return true
	}
}

// literal matches a text.
func (s *search) literal(n *syntax.RegexNode, want []rune, at int, next matcher) bool {
	end := at + direction(n)*len(want)
	if end < 0 || end > len(s.text) {
		return false
	}
	for i, c := range s.text[min(at, end):max(at, end)] {
		if s.steps++; c != want[i] && (n.Options&syntax.IgnoreCase == 0 || !syntax.IsCaseEquivalent(c, want[i], n.Options)) {
			return false
		}
	}
	return next(end)
}

func (s *search) alternatives(n *syntax.RegexNode, next matcher) matcher {
	all := make([]matcher, len(n.Children))
	for i, child := range n.Children {
		all[i] = s.compile(child, next)
	}
	return func(at int) bool {
		for _, m := range all {
			if m(at) {
				return true
			}
		}
		return false
	}
}

// loop repeats a group. Once it has its minimum, it ends after a round that took no characters.
func (s *search) loop(n *syntax.RegexNode, next matcher) matcher {
	type state struct{ rounds, began int }
	var now state // an outer loop can enter this one again, so whoever changes it also restores it
	var body matcher
	round := func(before state, at int) bool {
		now = state{before.rounds + 1, at}
		return body(at)
	}
	decide := s.counted(func(at int) (found bool) {
		before := now
		switch {
		case before.rounds < n.M:
			found = round(before, at)
		case before.rounds == n.N || before.began == at:
			found = next(at)
		case n.T == syntax.NtLazyloop:
			found = next(at) || round(before, at)
		default:
			found = round(before, at) || next(at)
		}
		now = before
		return found
	})
	body = s.compile(n.Children[0], decide)
	return func(at int) bool {
		outer := now
		now = state{began: -1}
		found := decide(at)
		now = outer
		return found
	}
}

// group captures as the group n.M, and removes a capture of the group n.N. Each may be -1.
func (s *search) group(n *syntax.RegexNode, next matcher) matcher {
	var began int
	body := s.compile(n.Children[0], s.counted(func(at int) bool {
		c, before := capture{group: n.M, begin: min(began, at), end: max(began, at)}, len(s.captures)
		if n.N >= 0 {
			other, found := s.latest(n.N)
			if !found {
				return false
			}
			// The new capture is the text between the two, or what they have in common.
			inner, outer := max(c.begin, other.begin), min(c.end, other.end)
			c.begin, c.end = min(inner, outer), max(inner, outer)
			s.captures = append(s.captures, capture{group: n.N, removes: true})
		}
		s.captures = append(s.captures, c)
		return s.orUndo(next(at), before)
	}))
	return func(at int) bool {
		outer := began
		began = at
		found := body(at)
		began = outer
		return found
	}
}

// orUndo returns found. If that is false, it keeps only so many captures.
func (s *search) orUndo(found bool, captures int) bool {
	if !found {
		s.captures = s.captures[:captures]
	}
	return found
}

// latest returns the capture of a group that a backreference means.
func (s *search) latest(group int) (c capture, found bool) {
	removed := 0
	for _, c := range slices.Backward(s.captures) {
		switch s.steps++; {
		case c.group != group:
		case c.removes:
			removed++
		case removed == 0:
			return c, true
		default:
			removed--
		}
	}
	return c, false
}

// atomic returns the matcher of a node that never goes back into its first child: an atomic group, a lookaround or a
// condition.
func (s *search) atomic(n *syntax.RegexNode, next matcher) matcher {
	var end int
	body := s.compile(n.Children[0], func(at int) bool {
		end = at
		return true
	})
	fail := s.condition(syntax.NtNothing)
	var yes, no matcher
	switch n.T {
	case syntax.NtAtomic:
		yes, no = func(int) bool { return next(end) }, fail
	case syntax.NtPosLook:
		yes, no = next, fail
	case syntax.NtNegLook:
		yes, no = fail, next
	default:
		yes, no = s.branches(n.Children[1:], next)
	}
	return func(at int) bool {
		if before := len(s.captures); body(at) {
			return s.orUndo(yes(at), before)
		}
		return no(at)
	}
}

// branches returns the matchers of the one or two branches of a condition.
func (s *search) branches(nodes []*syntax.RegexNode, next matcher) (yes, no matcher) {
	if no = next; len(nodes) > 1 {
		no = s.compile(nodes[1], next)
	}
	return s.compile(nodes[0], next), no
}
