package main

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/incidents"
)

func TestStatusShowsTheBuildsOfAModel(t *testing.T) {
	t.Parallel()
	scene := incidents.New(t, incidents.Options{})
	status := func(args ...string) (int, string) {
		code, stdout, stderr := runStatus(t, append(args, "--connect", scene.URL, "--http", scene.Server.HTTPURL(), "--stalled-after", "1ms")...)
		require.Empty(t, stderr)
		return code, stdout
	}
	report := func(name, state, handled string, startedAgo time.Duration) {
		started := time.Now().Add(-startedAgo)
		build := incidents.Object{"model": "lots", "startedAt": started}
		if state != "failed" {
			build["caughtUpAt"] = started.Add(time.Minute)
		}
		scene.Report(name, incidents.Object{"stream": "s", "state": state, "handled": handled, "build": build})
	}

	scene.Append("s", 5)
	report("lots_v1_k3x7q2ab", "exited", "after 1", 3*time.Hour)
	report("lots_v2_m5d2w7hc", "caught up", "after 4", 2*time.Hour)

	code, stdout := status("-o", "table")
	require.Zero(t, code, stdout)
	require.Regexp(t, `\nok +listener +lots \(lots_v2_m5d2w7hc\) +s +0 .*\nold +listener +lots \(lots_v1_k3x7q2ab\) +s +- +- `, stdout)
	require.Contains(t, stdout, "\n\nNo problems in")

	code, stdout = status("--listener", "listener_report-lots_v1_k3x7q2ab")
	require.Zero(t, code, stdout)
	var parsed struct{ Items []map[string]any }
	require.NoError(t, json.Unmarshal([]byte(stdout), &parsed))
	old := parsed.Items[len(parsed.Items)-1]
	delete(old, "detail")
	require.Equal(t, map[string]any{
		"kind":             "listener",
		"name":             "lots_v1_k3x7q2ab",
		"model":            "lots",
		"stream":           "s",
		"verdict":          "old",
		"problem":          false,
		"checkpointStream": "listener_report-lots_v1_k3x7q2ab",
	}, old)

	report("lots_v3_b4n6r3te", "failed", "after 0", time.Hour)
	code, stdout = status("-o", "table", "--listener", "lots")
	require.Equal(t, exitProblems, code, stdout)
	require.Regexp(t, `\nSTOPPED +listener +lots \(lots_v3_b4n6r3te\) `, stdout)
	require.Contains(t, stdout, "listener lots (lots_v3_b4n6r3te): It exited")
	require.Regexp(t, `1 problem in .* and 3 listeners`, stdout)
}
