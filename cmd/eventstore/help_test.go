package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnUnknownCommandGetsASuggestion(t *testing.T) {
	t.Parallel()
	const all = `\Aeventstore: unknown command, [a-z ]+: see eventstore --help, or try one of: dev, serve, [a-z, ]+, version, help\n\z`
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"like none":             {[]string{"bogus"}, all},
		"its help":              {[]string{"help", "bogus"}, all},
		"control characters":    {[]string{"bogus\x1b[2J\r\n\xff"}, all},
		"very long":             {[]string{strings.Repeat("bogus", 20_000)}, all},
		"mistyped":              {[]string{"raed"}, `did you mean "read"\?`},
		"mistyped with escape":  {[]string{"read\x1b"}, `did you mean "read"\?`},
		"in a group":            {[]string{"users", "bogus"}, `see eventstore users --help, or try one of: list, `},
		"without its group":     {[]string{"truncate", "order-7"}, `or try streams truncate\n`},
		"one of several groups": {[]string{"list"}, `or try one of: streams list, groups list, `},
	} {
		code, stdout, stderr := runProgram(t, c.args...)
		require.Equal(t, exitUsage, code, name)
		require.Empty(t, stdout, name)
		require.Regexp(t, c.want, stderr, name)
		require.NotRegexp(t, `bogus|health-check|\x1b`, stderr, name)
	}
}
