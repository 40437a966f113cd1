package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

// The commands of the README start two servers, copy an event from one to the other, and print it. The test replaces
// only their ports.
func TestTheCommandsOfTheREADMERun(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	require.NoError(t, err)
	commands := regexp.MustCompile("(?m)(?:^|with `)eventstore ([^`\r\n]+)").FindAllStringSubmatch(string(readme), -1)
	require.Len(t, commands, 4)

	require.Equal(t, []string{"dev", "dev --port 2114"}, []string{commands[0][1], commands[1][1]})
	first, _ := startDev(t)
	second, _ := startDev(t)
	from, to := first(), second()
	client, err := eventstore.Connect(t.Context(), from)
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()
	event := eventstore.JSONEvent("opened", map[string]string{"owner": "Ada"})
	_, err = client.AppendOne(t.Context(), "account-7", eventstore.Any, event)
	require.NoError(t, err)

	targets := strings.NewReplacer("'kurrentdb://127.0.0.1:2113?tls=false'", from, "'kurrentdb://127.0.0.1:2114?tls=false'", to)
	var printed string
	for _, command := range commands[2:] {
		line := targets.Replace(command[1])
		require.Contains(t, line, to)
		require.NotContains(t, line, "'")
		code, stdout, stderr := runProgram(t, strings.Fields(line)...)
		require.Zero(t, code, "%s\n%s", line, stderr)
		printed = stdout
	}
	require.Contains(t, printed, event.ID.String())
	require.Contains(t, printed, `"data":{"owner":"Ada"}`)
}
