package main

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
)

func TestAFailingListenerWarnsWithoutAnAlert(t *testing.T) {
	t.Parallel()
	scene := incidents.New(t, incidents.Options{})
	status := func(args ...string) (int, string) {
		code, stdout, stderr := runStatus(t, append(args, "--connect", scene.URL, "--http", scene.Server.HTTPURL(), "--stalled-after", "1h")...)
		require.Empty(t, stderr)
		return code, stdout
	}

	_, stdout := status()
	require.Contains(t, stdout, `"hint":`)

	scene.Append("s", 2)
	scene.Report("l", incidents.Object{"stream": "s", "handled": "after 0", "problem": "the handler fails", "stuck": "1@s", "error": "no"})
	code, stdout := status("-o", "table")
	require.Zero(t, code, stdout)
	require.Regexp(t, `(?s)HELD\nfailing +listener +l .*stuck at 1@s: no\n.*set Report.*\n1 warning in `, stdout)

	code, stdout = status()
	require.Zero(t, code, stdout)
	require.Contains(t, stdout, `"problems":0,`)
	require.Contains(t, stdout, `"verdict":"failing","problem":false`)
	require.NotContains(t, stdout, `"hint":`, "the key means that no listener was found")
}

func TestStatusNamesTheCommandForParkedMessages(t *testing.T) {
	report := health.Report{Items: []health.Item{
		{Kind: health.Group, Name: "g", Verdict: health.Parked, Problem: true, Detail: "Messages are parked."},
		{Kind: health.Listener, Name: "l", Verdict: health.Failing},
	}}
	var out bytes.Buffer
	require.NoError(t, printReport(output{"table"}, stdio{out: &out}, &report))
	require.Contains(t, out.String(), "Messages are parked.\n  \"eventstore groups parked\" lists")
	require.Contains(t, out.String(), "\n1 problem and 1 warning in ")
}
