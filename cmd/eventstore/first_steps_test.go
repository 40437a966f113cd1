package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The commands of install.md start a server, append an event, and print it. The test only gives them another port.
func TestTheCommandsAfterTheInstallationRun(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../docs/how-to/install.md")
	require.NoError(t, err)
	require.Contains(t, string(manual), "`eventstore dev`")
	commands := regexp.MustCompile(`(?m)^(?:echo '(.*)' \| )?eventstore ([^\r\n]+)`).FindAllStringSubmatch(string(manual), -1)
	require.Len(t, commands, 2)

	lines, _ := startDev(t)
	url := lines()
	var printed []byte
	for _, command := range commands {
		cmd := exec.CommandContext(t.Context(), executable, append(strings.Fields(command[2]), "--connect", url)...)
		cmd.Stdin, cmd.Stderr = strings.NewReader(command[1]+"\n"), t.Output()
		printed, err = cmd.Output()
		require.NoError(t, err, command[0])
	}
	require.Contains(t, string(printed), `"type":"opened"`)
	require.Contains(t, string(printed), `"data":{"owner":"Ada"}`)
}
