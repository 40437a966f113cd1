package typed_test

import (
	"encoding/json/jsontext"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/typed"
)

func fileOfLines(t *testing.T, lines ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "events.txt")
	require.NoError(t, os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	return file
}

func TestAChangeWithTheTagsOfJSONv2FailsEachTime(t *testing.T) {
	type (
		strict struct {
			User string `json:"userId,case:strict"`
		}
		otherCase struct {
			User string `json:"userID,case:strict"`
		}
		strictGoName struct {
			UserID string `json:",case:strict"`
		}
		cents     = inlining[inCents]
		unknown   = inlining[map[string]int]
		shadowing struct {
			cents
			Cents int64
		}
		inLowerCase struct {
			cents
			Amount int64 `json:"cents"`
		}
		tie struct {
			Member string
			Inner  inCents  `json:",embed"`
			Other  *inCents `json:",embed"`
		}
		twoFallbacks struct {
			unknown
			Rest jsontext.Value `json:",embed"`
		}
		named struct {
			Member string
			Inner  inCents `json:"inner,embed"`
		}
		overOwnFormat struct {
			inlining[withOwnFormat]
			Cents int64
		}
		quoted struct {
			A int `json:"'key'"` // JSON ignores this name
		}
		quotedRenamed struct {
			B int `json:"'key'"`
		}
	)
	for name, tt := range map[string]struct {
		before, after typed.Type
		want          string
	}{
		"the case of a strict key":  {typed.JSON[strict]("e"), typed.JSON[otherCase]("e"), `- "e".userid key "userId"`},
		"a strict Go name":          {typed.JSON[strict]("e"), typed.JSON[strictGoName]("e"), `- "e".userid key "userId"`},
		"a strict key behind embed": {typed.JSON[inlining[strict]]("e"), typed.JSON[inlining[otherCase]]("e"), `- "e".inner.userid key "userId"`},
		"a new outer field":         {typed.JSON[cents]("e"), typed.JSON[shadowing]("e"), `- "e".inner.cents integer`},
		"in another case":           {typed.JSON[cents]("e"), typed.JSON[inLowerCase]("e"), `- "e".inner.cents integer`},
		"a second inlined struct":   {typed.JSON[cents]("e"), typed.JSON[tie]("e"), "A new field has the same JSON key as an old one"},
		"in a list":                 {typed.JSON[holding[[]cents]]("e"), typed.JSON[holding[[]tie]]("e"), `- "e".paid.inner.cents integer`},
		"a second fallback":         {typed.JSON[unknown]("e"), typed.JSON[twoFallbacks]("e"), `- "e".inner map[string]integer,embed`},
		"a struct with a method":    {typed.JSON[inlining[withOwnFormat]]("e"), typed.JSON[overOwnFormat]("e"), `- "e".inner unchecked`},
		"a name beside embed":       {typed.JSON[cents]("e"), typed.JSON[named]("e"), "the option embed has no effect"},
		"the name is removed":       {typed.JSON[named]("e"), typed.JSON[cents]("e"), `- "e".inner key "inner"`},
		"a name that JSON ignores":  {typed.JSON[quoted]("e"), typed.JSON[quotedRenamed]("e"), `- "e"."'key'" key "A"`},
	} {
		t.Run(name, func(t *testing.T) {
			file := released(t, tt.before)
			for range 2 {
				require.Contains(t, checkFormats(file, tt.after), tt.want)
			}
		})
	}
}

type withOwnFormat inCents

func (withOwnFormat) MarshalJSONTo(out *jsontext.Encoder) error { return out.WriteToken(jsontext.Null) }

func TestANewFieldThatHidesNothingOnlyAddsALine(t *testing.T) {
	type (
		beside struct {
			inlining[inCents]
			Tip int64
		}
		hiddenItself struct {
			Cents int64
			Inner inCents `json:",embed"`
		}
	)
	for before, after := range map[string]typed.Type{
		released(t, typed.JSON[inlining[inCents]]("e")): typed.JSON[beside]("e"),
		released(t, typed.JSON[inCents]("e")):           typed.JSON[hiddenItself]("e"),
	} {
		require.Contains(t, checkFormats(before, after), "added these lines")
		require.Empty(t, checkFormats(before, after))
	}
}

// The files have what 36aacaba wrote.
func TestFilesWithoutExactKeysStayValid(t *testing.T) {
	type (
		shadowing struct {
			Cents int64
			Inner inCents `json:",embed"`
		}
		strict struct {
			User string `json:"userId,case:strict"`
		}
		named struct {
			Inner inCents `json:"inner,embed"`
		}
	)
	file := fileOfLines(t, `"e" object`, `"e".cents integer`, `"e".inner object,embed`, `"e".inner.cents integer`)
	require.Empty(t, checkFormats(file, typed.JSON[shadowing]("e")))

	file = fileOfLines(t, `"e" object`, `dropped "e".userid personal`, `"e".userid string,"case:strict"`)
	require.Contains(t, checkFormats(file, typed.JSON[strict]("e")), "added these lines:\n+ \"e\".userid key \"userId\"\n")
	require.Empty(t, checkFormats(file, typed.JSON[strict]("e")))

	lines := []string{`"e" object`, `"e".inner object,embed`, `"e".inner.cents integer`}
	const key = `"e".inner key "inner"`
	require.Contains(t, checkFormats(fileOfLines(t, lines...), typed.JSON[named]("e")), "\n+ "+key+"\n")
	require.Empty(t, checkFormats(fileOfLines(t, append(lines, key)...), typed.JSON[named]("e")))
}

func TestTheStoredFormOfAnExactKey(t *testing.T) {
	type event struct {
		User   string  `json:"userId,case:strict"`
		Größe  int     `json:",case:strict"`
		Named  inCents `json:"Named,embed"`
		Quoted bool    `json:"a'b"` //nolint:staticcheck // JSON uses the part before the quote
	}
	content, err := os.ReadFile(released(t, typed.JSON[event]("e")))
	require.NoError(t, err)

	_, lines, _ := strings.Cut(string(content), "\n\n")
	require.Equal(t, `"e" object
"e"."a'b" bool
"e"."a'b" key "a"
"e"."größe" integer,"case:strict"
"e"."größe" key "Größe"
"e".named key "Named"
"e".named object,embed
"e".named.cents integer
"e".userid key "userId"
"e".userid string,"case:strict"
`, lines)
}

// These have the methods below, and those that embed one inherit its method.
type (
	streamedCents inCents
	centsAsText   inCents
	byValue       struct{ Cents *int64 }

	overriddenByEmbedded struct {
		streamedCents
		Tip int64
	}
	overriddenFormat  overriddenByEmbedded
	overridesEmbedded struct {
		mended
		Tip int64
	}
)

func (*streamedCents) UnmarshalJSONFrom(in *jsontext.Decoder) error     { return in.SkipValue() }
func (*centsAsText) UnmarshalText([]byte) error                         { return nil }
func (byValue) UnmarshalJSON([]byte) error                              { return nil }
func (*overriddenByEmbedded) UnmarshalJSON([]byte) error                { return nil }
func (*overriddenFormat) UnmarshalJSON([]byte) error                    { return nil }
func (overriddenFormat) MarshalJSON() ([]byte, error)                   { return nil, nil }
func (*overridesEmbedded) UnmarshalJSONFrom(in *jsontext.Decoder) error { return in.SkipValue() }

func TestNoInheritedMethodHidesOtherFields(t *testing.T) {
	type (
		before struct {
			inCents
			Tip int64
		}
		streaming struct {
			streamedCents
			Tip int64
		}
		text struct {
			centsAsText
			Tip int64
		}
		valueReceiver struct {
			byValue
			Tip int64
		}
		shadowing struct {
			streamedCents
			Cents int64
		}
		unknownKeys struct {
			streamedCents
			Rest map[string]any `json:",embed"`
		}
	)
	file := released(t, typed.JSON[before]("e"))
	for _, tt := range []struct {
		after typed.Type
		want  string
	}{
		{typed.JSON[streaming]("e"), "UnmarshalJSONFrom of the embedded typed_test.streamedCents"},
		{typed.JSON[overriddenByEmbedded]("e"), "UnmarshalJSONFrom of the embedded typed_test.streamedCents"},
		{typed.JSON[overriddenFormat]("e"), "UnmarshalJSONFrom of the embedded typed_test.streamedCents"},
		{typed.JSON[shadowing]("e"), "UnmarshalJSONFrom of the embedded typed_test.streamedCents"},
		{typed.JSON[unknownKeys]("e"), "UnmarshalJSONFrom of the embedded typed_test.streamedCents"},
		{typed.JSON[text]("e"), "UnmarshalText of the embedded typed_test.centsAsText"},
		{typed.JSON[valueReceiver]("e"), "UnmarshalJSON of the embedded typed_test.byValue"},
	} {
		require.Contains(t, checkFormats(file, tt.after), `"e" would be decoded only by the `+tt.want)
	}

	require.Empty(t, checkFormats(file, typed.JSON[overridesEmbedded]("e")))
	require.Empty(t, checkFormats(released(t, typed.JSON[inCents]("e")), typed.JSON[struct{ streamedCents }]("e")))
}
