package pattern

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// pythonDefault is the filter that the official Python client sends when it reads $all.
const pythonDefault = `^(?!(\$.+$|PersistentConfig\d+$|Result$))`

// The results are those of .NET 10.
var cases = []struct {
	pattern      string
	linear       bool
	match, other []string
}{
	{`^Order\w+$`, true, []string{"OrderGeändert", "Order1\n"}, []string{"Order", "Order-1", "Order1\n\n", "Order\u200d"}},
	{`^\d\s\d$`, true, []string{"1 2", "٣\u00a0٣", "1\v2"}, []string{"a 2", "1\u001c2"}},
	{`\bb`, true, []string{"b", "a-b", "ä b"}, []string{"ab", "äb", "a\u200db"}},
	{`^..$`, true, []string{"ää", "😀"}, []string{"a😀", "a\n"}},
	{`^😀{2}`, true, nil, []string{"😀😀"}},
	{`(?i)^[k-s]σ$`, true, []string{"KΣ", "\u212aσ"}, []string{"ſσ", "kς"}},
	{`(?m)^b$`, true, []string{"a\nb\nc"}, []string{"ab"}},
	{`a$\n`, true, []string{"a\n"}, []string{"a\n\n"}},
	{`^[a-z-[aeiou]]\p{IsGreek}\P{Lu}`, true, []string{"bαa"}, []string{"aαa", "baa", "bαÄ"}},
	{`(?x) a b + # comment`, true, []string{"ab"}, []string{"a b"}},
	{`^(?'x'\x61)(?#c)\142\u0063\<\cJ`, true, []string{"abc<\n"}, []string{"abc<"}},
	{`^[[:alpha:]]$`, true, []string{"a]", ":]"}, []string{"a"}},
	{`^(a+)+$`, true, []string{"aa"}, []string{strings.Repeat("a", 20) + "!"}},
	{pythonDefault, false, []string{"Placed", "$", "Results", "PersistentConfig"}, []string{"$>", "Result", "PersistentConfig1"}},
	{`(?<=Ge)ä`, false, []string{"Geändert"}, []string{"ä"}},
	{`(?i)^(\w+)-\1$`, false, []string{"twice-TWICE"}, []string{"a-b"}},
	{`^(?>a+)a|^b{1001}$`, false, []string{strings.Repeat("b", 1001)}, []string{"aaa"}},
	{`^(?:(?<open>\()|(?<-open>\)))*(?(open)(?!))$`, false, []string{"(())()"}, []string{"(()", "())"}},
	{`^(?<a><)\w+(?<in-a>>)\k<in>$`, false, []string{"<ab>ab"}, []string{"<ab>a"}},
	{`^(?!😀)[^]\p{IsGreek}]\P{IsBasicLatin}$`, false, []string{"aä", "😁"}, []string{"😀", "αä", "]ä", "aa"}},
}

func TestPatternsMatchAsInDotNet(t *testing.T) {
	for _, tt := range cases {
		p, err := Compile(tt.pattern)
		require.NoError(t, err, tt.pattern)
		assert.Equal(t, tt.linear, p.linear != nil, tt.pattern)
		for want, texts := range map[bool][]string{true: tt.match, false: tt.other} {
			for _, text := range texts {
				got, _, err := p.Match(text)
				require.NoError(t, err)
				assert.Equal(t, want, got, "%q on %q", tt.pattern, text)
			}
		}
	}
}

func TestWhatDotNetRefusesIsRefused(t *testing.T) {
	for _, pattern := range []string{
		`(`, `)`, `[a`, `a**`, `a*+`, `*`, `a{2,1}`, `[b-a]`, `\`, `\8`, `\1`, `\k<n>`, `\<n>`, `(?=`, `(?=a)\X`, "\xff",
		`(?P<n>a)`, `\Qa\E`, `\pL`, `\p{Greek}`, `\x{61}`, `(?U)a`, `\_`,
	} {
		_, err := Compile(pattern)
		require.Error(t, err, pattern)
	}
}

func TestAMatchIsLimited(t *testing.T) {
	for pattern, text := range map[string]string{
		`^(?=(a+)+$)`:               strings.Repeat("a", 64) + "!",
		`^(?!(a+)+$)`:               strings.Repeat("a", 64) + "!", // the end of the steps is no failed lookahead
		`^(?=(?:ab|c)*$)`:           strings.Repeat("ab", maxDepth),
		`^(?:\b|(?=x)){2000000000}`: "a",
		`(?:.?){1000}b`:             strings.Repeat("a", 10_000), // in linear time
	} {
		p, err := Compile(pattern)
		require.NoError(t, err)
		_, steps, err := p.Match(text)
		require.ErrorIs(t, err, ErrLimit, pattern)
		require.Less(t, steps, 2*maxSteps)
		_, _, err = p.Match("")
		require.NoError(t, err, "the next match has its own limit")
	}
}

func TestAUsualPatternIsFarFromTheLimit(t *testing.T) {
	for _, pattern := range []string{pythonDefault, `^(?!.*Snapshot).*$`, `.*(?<!-draft)$`, `(?=.*b)(?=.*c)`} {
		p, err := Compile(pattern)
		require.NoError(t, err)
		_, steps, err := p.Match("$" + strings.Repeat("a", 100))
		require.NoError(t, err)
		assert.Less(t, steps, maxSteps/100, pattern)
	}
}

func FuzzCompile(f *testing.F) {
	for _, tt := range cases {
		f.Add(tt.pattern, "Geändert")
	}
	f.Fuzz(func(t *testing.T, pattern, text string) {
		if p, err := Compile(pattern); err == nil {
			_, steps, _ := p.Match(text)
			require.Less(t, steps, 2*maxSteps)
		}
	})
}
