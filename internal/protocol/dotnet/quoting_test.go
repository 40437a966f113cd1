package dotnet

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestQuoting compares quoted strings with those of a real server.
func TestQuoting(t *testing.T) {
	for name, want := range map[string]string{
		"plain-1": `"plain-1"`, "": `""`, "\"é<\u0085\u2028\x7f-x\\\t\x01": `"\"é<\u0085\u2028` + "\x7f" + `-x\\\t\u0001"`,
	} {
		got := AppendQuoted([]byte("b"), name)
		require.Equal(t, "b"+want, string(got))
		var back string
		require.NoError(t, json.Unmarshal(got[1:], &back))
		require.Equal(t, name, back)
	}
}
