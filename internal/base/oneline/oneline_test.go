package oneline_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/oneline"
)

func TestOnlyANameThatCanBreakALineIsQuoted(t *testing.T) {
	for name, want := range map[string]string{
		"order-7":       "order-7",
		`größe "日本" \n`: `größe "日本" \n`,
		"a\nb":          `"a\nb"`,
		"a\r\x1b[2K":    `"a\r\x1b[2K"`,
		"a\u0085\u2028": `"a\u0085\u2028"`,
	} {
		require.Equal(t, want, oneline.Name(name))
	}
}
