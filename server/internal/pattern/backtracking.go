package pattern

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/dlclark/regexp2/v2"
	"github.com/dlclark/regexp2/v2/syntax"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
)

const (
	maxTime  = time.Second          // the time limit for one match
	stepTime = 10 * time.Nanosecond // roughly how long one matching step takes
)

// backtracking matches a pattern with the regexp2 engine, which can take exponential time.
//
// Only matches that could be slow get a timeout, because regexp2's timer goroutine outlives the server by two seconds.
// Under testing/synctest no match gets one, because that goroutine would break the test.
type backtracking struct {
	engine *regexp2.Regexp
	tree   *syntax.RegexNode
}

func compileBacktracking(pattern string) (b *backtracking, err error) {
	defer func() {
		if cause := recover(); cause != nil { // clients supply the pattern, so it must not crash the server
			b = nil
			err = fmt.Errorf("parser panic: %v", cause)
		}
	}()

	pattern = dotnet.ForRegexp2(pattern)
	tree, err := syntax.Parse(pattern, syntax.ParseOptions{})
	if invalid, ok := errors.AsType[*syntax.Error](err); ok { // reword the error, which quotes the whole pattern
		return nil, fmt.Errorf(string(invalid.Code), invalid.Args...)
	}
	if err != nil {
		return nil, err
	}

	return &backtracking{engine: regexp2.MustCompile(pattern), tree: tree.Root}, nil
}

func (b *backtracking) match(text string) (found bool, steps int, err error) {
	defer func() {
		if recover() != nil || err != nil {
			found, err = false, ErrLimit
		}
	}()

	chars := dotnet.UTF16(text)
	worst := b.worstCase(len(chars))
	if worst <= maxSteps || inBubble() {
		b.engine.MatchTimeout = math.MaxInt64 // no time limit
		found, err = b.engine.MatchRunes(chars)
		return found, int(min(worst, maxSteps)), err
	}

	b.engine.MatchTimeout = maxTime
	start := time.Now()
	found, err = b.engine.MatchRunes(chars)
	return found, int(min(time.Since(start)/stepTime, maxSteps)), err
}

// inBubble reports whether the caller is running in a testing/synctest bubble. It relies on time.Now returning no
// monotonic clock reading there.
func inBubble() bool {
	now := time.Now()
	return now == now.Round(0) //nolint:staticcheck // Equal ignores that reading
}

// worstCase returns an upper bound on the steps needed to match a string of the given length. The bound may be +Inf.
func (b *backtracking) worstCase(length int) float64 {
	positions := float64(length + 1)
	_, steps := cost(b.tree, positions)

	// A pattern that is anchored at the start is tried only once. Any other pattern is tried at every position.
	first := b.tree
	for first.T == syntax.NtCapture || first.T == syntax.NtConcatenate || first.T == syntax.NtAtomic {
		first = first.Children[0]
	}
	if first.T == syntax.NtBeginning {
		return steps
	}
	return steps * positions
}

// cost estimates the worst case for one node of a pattern's syntax tree at one position in the text. It returns how
// many ways the node can match, and how many steps it takes to try them all.
func cost(n *syntax.RegexNode, positions float64) (ways, steps float64) {
	switch n.T {
	case syntax.NtOneloop, syntax.NtNotoneloop, syntax.NtSetloop, syntax.NtOnelazy, syntax.NtNotonelazy, syntax.NtSetlazy:
		return min(float64(n.N-n.M)+1, positions), min(float64(n.N)+1, positions)
	case syntax.NtOneloopatomic, syntax.NtNotoneloopatomic, syntax.NtSetloopatomic, syntax.NtRef, syntax.NtGrapheme:
		return 1, positions
	case syntax.NtLoop, syntax.NtLazyloop:
		ways, steps = cost(n.Children[0], positions)
		ways = math.Pow(ways+1, min(float64(n.N), float64(n.M)+positions))
		return ways, ways * steps
	case syntax.NtAtomic, syntax.NtPosLook, syntax.NtNegLook:
		_, steps = cost(n.Children[0], positions)
		return 1, steps + 1
	case syntax.NtAlternate, syntax.NtBackRefCond, syntax.NtExprCond:
		for _, child := range n.Children {
			childWays, childSteps := cost(child, positions)
			ways += childWays
			steps += childSteps
		}
		return ways, steps
	default: // a sequence, a group, a literal or an anchor
		ways = 1
		steps = float64(1 + len(n.Str))
		for _, child := range n.Children {
			childWays, childSteps := cost(child, positions)
			steps += ways * childSteps
			ways *= childWays
		}
		return ways, steps
	}
}
