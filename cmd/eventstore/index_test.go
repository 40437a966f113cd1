package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/server"
)

// targetOverGRPC starts a server and returns the flag that connects to it.
func targetOverGRPC(t *testing.T, dialect server.Dialect) string {
	t.Helper()
	dialect.TLS = false
	s, err := server.Start(server.Config{Dialect: dialect})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return "--connect=" + strings.Replace(s.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
}

func TestReadAnIndex(t *testing.T) {
	t.Parallel()
	to := targetOverGRPC(t, server.Dialect261())
	succeed(t, "1\n2\n", "append", "a-1", "--type", "red", to)
	succeed(t, "3\n", "append", "b-1", "--type", "red", to)
	succeed(t, "4\n", "append", "a-2", "--type", "blue", to)
	for _, index := range [][]string{{"$idx-ce-a", to}, {"$all", "--filter-stream", "$idx-ce-a", to}} {
		run := func(command string, flags ...string) []string {
			return succeed(t, "", slices.Concat([]string{command}, index, flags)...)
		}
		all := run("read")
		require.Equal(t, []string{"0 1", "1 2", "0 4"}, data(t, all))
		second := parseEvents(t, all)[1].Position
		require.Equal(t, all[1:], run("read", "--from", second))
		require.Equal(t, all, run("read", "--from", "1h"))
		require.Equal(t, all[1:], run("tail", "-n2"))
		require.Equal(t, []string{"0 4", "1 2", "0 1"}, data(t, run("read", "--backward")))
		require.Equal(t, []string{"1 2"}, data(t, run("read", "--backward", "--from", second, "--count", "1")))
	}
	require.Equal(t, []string{"0 4"}, data(t, succeed(t, "", "read", "$idx-ce-a", "--filter-type", "blue", "--count", "1", to)))

	all := startFollowing(t, "tail", "$idx-et-red", "-f", "-n1", to)
	blue := startFollowing(t, "tail", "$idx-ce-a", "-f", "--filter-type", "blue", to)
	require.Equal(t, []string{"0 3", "0 4"}, data(t, []string{all.line(t), blue.line(t)}))
	succeed(t, "5\n", "append", "a-1", "--type", "red", to)
	succeed(t, "6\n", "append", "a-1", "--type", "blue", to)
	require.Equal(t, []string{"2 5", "3 6"}, data(t, []string{all.line(t), blue.line(t)}))
	require.Zero(t, all.interrupt(t), &all.stderr)
	require.Zero(t, blue.interrupt(t), &blue.stderr)
}

func TestAnIndexThatCannotBeUsed(t *testing.T) {
	t.Parallel()
	fails := func(says string, args ...string) {
		t.Helper()
		code, _, stderr := runProgram(t, args...)
		require.Equal(t, exitFailed, code, args)
		require.Contains(t, stderr, says, args)
	}
	for _, old := range []string{"--connect=" + target(t), targetOverGRPC(t, server.Dialect2310())} {
		fails("26.1", "read", "$idx-ce-a", old)
		fails("26.1", "tail", "$idx-ce-a", "-f", old)
	}
	to := targetOverGRPC(t, server.Dialect261())
	fails("$idx-user-none", "read", "$idx-user-none", to)
	fails("$idx-user-none", "tail", "$idx-user-none", "-f", to)
	fails("position", "read", "$idx-ce-a", "--from", "5", to)
	fails("a group cannot follow the index", "groups", "create", "$idx-ce-a", "g", to)
	fails("a group cannot follow the index", "groups", "create", "$all", "g", "--filter-stream", "$idx-ce-a", to)
}
