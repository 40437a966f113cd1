package pattern

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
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
	{`^[b-d]\p{IsGreek}\P{Lu}\P{IsBasicLatin}?$`, true, []string{"bαa", "bαaä"}, []string{"aαa", "baa", "bαÄ", "bαaa"}},
	{`^(?i:\p{Lu}[^k])a{02,}b{$`, true, []string{"ßxaab{"}, []string{"aKaab{", "axAab{", "axab{"}},
	{`(?m:a$)|b$`, true, []string{"a\nc", "b\n"}, []string{"b\nc"}},
	{`(?m:a$)\nb$`, true, []string{"a\nb", "a\nb\n"}, []string{"a\nb\nc", "a\nb\n\n"}},
	{`^[]\-a-][\b]\040`, true, []string{"]\b ", "-\b ", "a\b "}, []string{"^\b "}},
	{`^[a-z-[aeiou]]\p{IsGreek}\P{Lu}`, true, []string{"bαa"}, []string{"aαa", "baa", "bαÄ"}},
	{`(?i)^[^a-c-[x-z-[y]]]$`, true, []string{"d", "Y"}, []string{"A", "x", "Z"}},
	{`(?x) a b + # comment`, true, []string{"ab"}, []string{"a b"}},
	{`^(?'x'\x61)(?#c)b\u0063\<\n`, true, []string{"abc<\n"}, []string{"abc<"}},
	{`^a\142c<\cJ`, true, []string{"abc<\n"}, []string{"abc<"}},
	{`^[\1\cb]\18\541$`, true, []string{"\x01\x018a", "\x02\x018a"}, []string{"1\x018a", "\x01\x018š"}},
	{`^[[:alpha:]]$`, true, []string{"a]", ":]"}, []string{"a"}},
	{`^(a+)+$`, true, []string{"aa"}, []string{strings.Repeat("a", 20) + "!"}},
	{pythonDefault, false, []string{"Placed", "$", "Results", "PersistentConfig"}, []string{"$>", "Result", "PersistentConfig1"}},
	{`(?:aba|😀+)(?!x)`, false, []string{"😀", "b😀"}, []string{"😁", "😀x", "\ufffd\ufffd"}},
	{`^(?!a😀b)a😁b|^[😀]{2}\uD83D[\uDE00-\uDE02]$`, false, []string{"a😁b", "😀😁"}, []string{"a😀b", "😀😃"}},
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

func TestWhatDotNetRejectsIsRejected(t *testing.T) {
	for _, pattern := range []string{
		`(`, `)`, `[a`, `a**`, `a*+`, `*`, `a{2,1}`, `[b-a]`, `\`, `\8`, `\1`, `\k<n>`, `\<n>`, `(?=`, `a(?`, `\x6`, `[a-\w]`, "\xff",
		`(?P<n>a)`, `\Qa\E`, `\pL`, `\p{Greek}`, `\x{61}`, `(?U)a`, `\_`,
	} {
		_, err := Compile(pattern)
		require.Error(t, err, pattern)
	}
}

func TestAMatchIsLimited(t *testing.T) {
	for pattern, text := range map[string]string{
		`^(?!(a+)+$)`:     strings.Repeat("a", 64) + "!", // by time, which is no failed lookahead
		`^(?=(?:ab|c)*$)`: strings.Repeat("ab", 100_000), // by memory
		`(?:.?){1000}b\W`: strings.Repeat("ab", 500_000), // too long even in linear time
	} {
		t.Run(pattern, func(t *testing.T) {
			t.Parallel()
			p, err := Compile(pattern)
			require.NoError(t, err)
			if p.linear != nil { // it takes another second
				testenv.FullLaneOnly(t)
			}
			_, _, err = p.Match(text)
			require.ErrorIs(t, err, ErrLimit)
			_, _, err = p.Match("")
			require.NoError(t, err, "the next match has its own limit")
		})
	}
}

// The match runs until its limit, so the result does not depend on the speed of the machine.
func TestTheTimeOfASlowMatchCountsAsSteps(t *testing.T) {
	t.Parallel()
	p, err := Compile(`^(?!(a+)+$)`)
	require.NoError(t, err)
	_, steps, err := p.Match(strings.Repeat("a", 64) + "!")
	require.ErrorIs(t, err, ErrLimit)
	require.Equal(t, maxSteps, steps)
}

func TestAUsualPatternNeedsNoClock(t *testing.T) {
	for _, pattern := range []string{pythonDefault, `^(?!.*Snapshot).*$`, `.*(?<!-draft)$`, `(?=.*b)(?=.*c)`, `^(\w+)-\1$`} {
		p, err := Compile(pattern)
		require.NoError(t, err)
		assert.Less(t, p.backtracking.worstCase(100), float64(maxSteps/10), pattern)
	}
}

// The clock of regexp2 would stay behind in the bubble, which then panics.
func TestAMatchThatCouldBeSlowWorksInABubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := Compile(`^(?!(\w+\.)+Draft)`)
		require.NoError(t, err)
		found, steps, err := p.Match("Shop.Orders.Events.OrderPlaced")
		require.NoError(t, err)
		require.True(t, found)
		require.Equal(t, maxSteps, steps)
	})
}

func TestALongNameIsMatchedLikeAShortOne(t *testing.T) {
	p, err := Compile(`^[^\$]`)
	require.NoError(t, err)
	found, _, err := p.Match(strings.Repeat("a", maxSteps))
	require.NoError(t, err)
	require.True(t, found)
}

func TestEachCharacterIsInAShorthandOrInItsOpposite(t *testing.T) {
	for _, letter := range []string{"w", "s", "d"} {
		in, err := dotnet.CompileRegexp(`^\` + letter)
		require.NoError(t, err)
		out, err := dotnet.CompileRegexp(`^\` + strings.ToUpper(letter))
		require.NoError(t, err)
		for c := range testenv.ByLane[rune](0x3001, 0x10001) {
			if in.MatchString(string(c)) == out.MatchString(string(c)) {
				t.Fatalf(`\%s on %U`, letter, c)
			}
		}
	}
}

func FuzzCompile(f *testing.F) {
	for _, tt := range cases {
		f.Add(tt.pattern, "Geändert")
	}
	f.Fuzz(func(t *testing.T, pattern, text string) {
		if p, err := Compile(pattern); err == nil {
			_, steps, _ := p.Match(text)
			require.GreaterOrEqual(t, steps, 0)
		}
	})
}
