package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
)

func TestFollowPrintsEachRowAtOnceAndKeepsTheColumns(t *testing.T) {
	t.Parallel()
	to := "--connect=" + target(t)
	succeed(t, "1\n", "append", "account-1", "--type", "a-long-type", to)
	l := startFollowing(t, "tail", "$all", "-f", "-o", "table", "--no-system", to)
	column := strings.Index(l.line(t), "DATA")
	require.Equal(t, "1", l.line(t)[column:])
	succeed(t, "2\n", "append", "$hidden", to)
	succeed(t, "3\n", "append", "b", "--type", "t", to)
	require.Equal(t, "3", l.line(t)[column:])
	require.Zero(t, l.interrupt(t), &l.stderr)
}

func TestATableOfEventsFitsTheTerminal(t *testing.T) {
	var out strings.Builder
	p := newPrinter(output{"table"}, stdio{out: &out}, outputBuffer)
	p.table.lineWidth = 80
	long := strings.Repeat("n", 200)
	for _, e := range []eventstore.Event{
		{Type: "t", Data: []byte(strings.Repeat("d", 44))},
		{Type: "t", Data: []byte(strings.Repeat("ü", 1<<20))},
		{Type: long, Data: []byte(long)},
	} {
		require.NoError(t, p.print(&eventstore.ResolvedEvent{Event: &e}))
	}
	require.NoError(t, p.flush())
	const begin = "0       0001-01-01T00:00:00Z  "
	require.Equal(t, []string{
		"NUMBER  CREATED               TYPE  DATA",
		begin + "t     " + strings.Repeat("d", 44),
		begin + "t     " + strings.Repeat("ü", 41) + "...",
		begin + long + "  " + long[:27] + "...",
		"",
	}, strings.Split(out.String(), "\n"))

	for range tableRows {
		require.NoError(t, p.print(&eventstore.ResolvedEvent{Event: &eventstore.Event{}}))
	}
	require.Empty(t, p.table.rows, "a long read must not stay in memory")
}
