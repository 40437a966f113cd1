package pattern

import (
	"math/rand/v2"
	"strings"
	"testing"
	"unicode"

	"github.com/dlclark/regexp2/v2"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

var texts = []string{
	"", "a", "b", "A", "aa", "ab", "ba", "aB", "aab", "abb", "aba", "abab", "aabb", "baab", "aaaa", "a-b", "a b", "a-a", "ab-ab", "1", "a1", "_",
	"\n", "a\n", "\na", "a\nb", "a\n\n", "ab\n", "ä", "Ä", "aä", "ä-b", "ää\n", "٣", "a\u00a0b", "α", "😀", "a😀b",
}

// generator makes valid patterns.
type generator struct{ *rand.Rand }

func (g *generator) oneOf(all string) string {
	choices := strings.Fields(all)
	return choices[g.IntN(len(choices))]
}

func (g *generator) pattern() string {
	return g.oneOf(`(?:) (?:) ^ ^ (?i) (?m) (?s)`) + g.alternatives(3) + g.oneOf(`(?:) $`)
}

func (g *generator) alternatives(depth int) string {
	if g.IntN(4) == 0 {
		return g.sequence(depth) + "|" + g.sequence(depth)
	}
	return g.sequence(depth)
}

func (g *generator) sequence(depth int) string {
	var b strings.Builder
	for range 1 + g.IntN(3) {
		if g.IntN(7) == 0 {
			b.WriteString(g.oneOf(`^ $ \b \B \A \z \Z`))
		} else if b.WriteString(g.atom(depth)); g.IntN(3) == 0 {
			b.WriteString(g.oneOf(`* + ? *? +? ?? {2} {0,2} {1,2}? {2,}`))
		}
	}
	return b.String()
}

func (g *generator) atom(depth int) string {
	switch kind := g.IntN(10); {
	case kind <= 1 && depth > 0:
		return g.oneOf(`( (?: (?<n> (?i: (?m: (?-m:`) + g.alternatives(depth-1) + ")"
	case kind < 6:
		return g.oneOf(`a a b ab -`)
	case kind == 6: // regexp2 does not apply the option i to a subtraction, so these subtract no letters
		return g.oneOf(`[0-z-[_]] [\w-[\d_]] [^a-[1]] [\w-[\d-[1]]] \cJ [\cj-] \141 \344 \012 [\142\40]`)
	default:
		return g.oneOf(`. \w \W \d \s \S \n ä [ab] [^a] [^\s-] \D [A-a] 😀 [\w-] [^\W\d] \p{Lu} \P{L} \p{IsGreek} [\P{IsBasicLatin}a] \x61 \u00e4`)
	}
}

// compareWithRegexp2 compares the translation of a random pattern with the matcher of regexp2.
func compareWithRegexp2(t *testing.T, seed uint64, texts ...string) {
	t.Helper()
	g := generator{rand.New(rand.NewPCG(seed, 0))}
	pattern := g.pattern()
	reference, err := regexp2.Compile(dotnet.ForRegexp2(pattern))
	require.NoError(t, err, pattern)
	translated, err := dotnet.CompileRegexp(pattern)
	require.NoError(t, err, pattern)
	for _, text := range texts {
		want, err := reference.MatchRunes(dotnet.UTF16(text))
		require.NoError(t, err, pattern)
		require.Equal(t, want, translated.MatchString(text), "%q on %q", pattern, text)
	}
}

func FuzzPatternsMatchAsInRegexp2(f *testing.F) {
	f.Add(uint64(1), "ab")
	f.Fuzz(func(t *testing.T, seed uint64, text string) {
		if len(text) <= 8 && !strings.ContainsFunc(text, differsInRegexp2) {
			compareWithRegexp2(t, seed, text)
		}
	})
}

// differsInRegexp2 reports whether regexp2 may treat a character otherwise than .NET: its \w matches the joiners, and its
// (?i) joins letters that have different lower cases.
func differsInRegexp2(r rune) bool {
	other := unicode.SimpleFold(r)
	return r == '\u200c' || r == '\u200d' || r > unicode.MaxASCII && (unicode.SimpleFold(other) != r || unicode.ToLower(other) != unicode.ToLower(r))
}

func TestRandomPatternsMatchAsInRegexp2(t *testing.T) {
	for seed := range testenv.ByLane[uint64](200, 10_000) {
		compareWithRegexp2(t, seed, texts...)
	}
}
