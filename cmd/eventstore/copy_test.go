package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCopy(t *testing.T) {
	t.Parallel()
	from, to := target(t), target(t)
	for _, stream := range []string{"account-1", "account-2", "accounts-3"} {
		succeed(t, "1\n2\n", "append", stream, "--connect="+from)
	}
	for range 2 {
		code, stdout, stderr := runWith(t, "", "copy", "account", "--connect="+from, "--to="+to) // a slow run prints its progress
		require.Zero(t, code, stderr)
		require.Equal(t, `{"copied":2,"failed":0}`, strings.TrimSpace(stdout))
	}
	require.Equal(t, []string{"0 1", "1 2"}, data(t, succeed(t, "", "read", "account-2", "--connect="+to)))
	code, _, _ := runWith(t, "", "read", "accounts-3", "--connect="+to)
	require.Equal(t, exitFailed, code, "another category")

	succeed(t, "1\n2\n3\n", "append", "account-1", "--connect="+from)
	succeed(t, "4\n5\n6\n7\n", "append", "account-1", "--connect="+to)
	code, stdout, stderr := runWith(t, "", "copy", "account", "--connect="+from, "--to="+to)
	require.Equal(t, exitFailed, code)
	require.Equal(t, `{"copied":1,"failed":1}`, strings.TrimSpace(stdout))
	require.Contains(t, stderr, `"account-1"`)
	require.Contains(t, stderr, "differs between the source and the target")

	code, _, stderr = runWith(t, "", "copy", "account", "--connect="+from, "--to=nowhere://x")
	require.Equal(t, exitUsage, code)
	require.Contains(t, stderr, "--to")
}
