//go:build unix

package main

import (
	"bufio"
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCopyFollowsUntilAnInterrupt(t *testing.T) {
	t.Parallel()
	from, to := target(t), target(t)
	succeed(t, "1\n", "append", "account-1", "--connect="+from)
	cmd := exec.CommandContext(t.Context(), executable, "copy", "--all", "--connect", from, "--to", to, "--follow")
	var stdout bytes.Buffer
	cmd.Stdout = &stdout
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	for lines := bufio.NewScanner(stderr); !strings.Contains(lines.Text(), "has caught up"); {
		require.True(t, lines.Scan())
	}
	succeed(t, "2\n", "append", "account-1", "--connect="+from)
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.NoError(t, cmd.Wait())
	require.Contains(t, stdout.String(), `"events":2`)
	require.Equal(t, []string{"0 1", "1 2"}, data(t, succeed(t, "", "read", "account-1", "--connect="+to)))
}
