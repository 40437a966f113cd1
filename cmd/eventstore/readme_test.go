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

	var servers []*process
	for _, command := range commands[:2] {
		args := strings.Fields(command[1])
		require.Equal(t, "serve", args[0])
		servers = append(servers, start(t, append(args[1:], "--tcp", "127.0.0.1:0", "--http", "127.0.0.1:0")...))
	}
	event := eventstore.JSONEvent("opened", map[string]string{"owner": "Ada"})
	_, err = connect(t, servers[0].tcp, "").AppendOne(t.Context(), "account-7", eventstore.Any, event)
	require.NoError(t, err)

	require.Contains(t, commands[1][1], "--tcp 127.0.0.1:1114")
	ports := strings.NewReplacer(
		"127.0.0.1:1113", strings.TrimPrefix(servers[0].tcp, "tcp://"),
		"127.0.0.1:1114", strings.TrimPrefix(servers[1].tcp, "tcp://"))
	var printed string
	for _, command := range commands[2:] {
		line := ports.Replace(command[1])
		require.Contains(t, line, strings.TrimPrefix(servers[1].tcp, "tcp://"))
		code, stdout, stderr := runProgram(t, strings.Fields(line)...)
		require.Zero(t, code, "%s\n%s", line, stderr)
		printed = stdout
	}
	require.Contains(t, printed, event.ID.String())
	require.Contains(t, printed, `"data":{"owner":"Ada"}`)
}
