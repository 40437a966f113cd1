package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
)

func runStatus(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = run(t.Context(), append([]string{"status"}, args...), streams{in: strings.NewReader(""), out: &out, err: &errs})
	return code, out.String(), errs.String()
}

func TestStatusNamesFiveIncidents(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]incidents.Options{"tcp": {}, "grpc": {GRPC: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scene := incidents.Stage(t, o)
			args := []string{"--connect", scene.URL}
			if !o.GRPC {
				args = append(args, "--http", scene.Server.HTTPURL())
			}
			code, stdout, stderr := runStatus(t, args...)
			require.Equal(t, exitProblems, code, stderr)
			require.Empty(t, stderr)
			var report statusJSON
			require.NoError(t, json.Unmarshal([]byte(stdout), &report))
			var problems, healthy []incidents.Finding
			var lags []int64
			for _, item := range report.Items {
				found := incidents.Finding{Kind: string(item.Kind), Name: item.Name, Verdict: item.Verdict}
				switch {
				case item.Problem:
					require.Empty(t, healthy, "problems come first")
					require.NotEmpty(t, item.Detail)
					require.False(t, item.LagIsLowerBound)
					if problems, lags = append(problems, found), append(lags, *item.Lag); *item.Lag > 0 {
						require.InDelta(t, incidents.Age.Seconds()+30, *item.WaitingSeconds, 31)
					}
				case item.Kind == health.Group || item.Kind == health.Listener:
					healthy = append(healthy, found)
				default:
					require.Equal(t, health.OK, item.Verdict, item.Name)
				}
			}
			require.Equal(t, scene.Problems, problems)
			require.GreaterOrEqual(t, lags[3], int64(25), "the projection also gets the checkpoints of the listeners")
			require.Equal(t, []int64{30, 0, 30, lags[3], 25}, lags)
			require.Equal(t, scene.Healthy, healthy)
			require.Equal(t, 5, report.Problems)
			require.True(t, report.Complete)
			require.Empty(t, report.Notes)
		})
	}
}

func TestStatusOutput(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	n := func(n int64) *int64 { return &n }
	report := health.Report{Time: now, Notes: []string{"A\x1b note."}, Items: []health.Item{
		{
			Kind: health.Group, Name: "größe\n", Stream: "$all", Verdict: health.NoConsumers, Problem: true, Detail: "Start one.", Filter: "f",
			Lag: n(20), LagIsLowerBound: true, OldestWaiting: now.Add(-200 * time.Second), Consumers: new(int), Parked: n(2),
		},
		{Kind: health.Group, Name: "g", Stream: "s", Verdict: health.Behind, Lag: n(5), LagIsLowerBound: true, LagAtMost: n(9)},
		{Kind: health.Listener, Name: "l", Verdict: health.Unknown, Detail: "It runs.", CheckpointStream: "c-l"},
		{Kind: health.Node, Name: "h:1", Verdict: health.OK},
	}}
	printed := func(format string) string {
		var out bytes.Buffer
		require.NoError(t, printReport(output{format}, streams{out: &out}, &report))
		return out.String()
	}
	require.Equal(t, `VERDICT       KIND      NAME     STREAM  LAG     OLDEST  CONSUMERS  PARKED
NO CONSUMERS  group     größe\n  $all    20+     3m      0          2
behind        group     g        s       5 to 9  -       -          ?
unknown       listener  l        -       ?       -       -          -
ok            node      h:1      -       -       -       -          -

group größe\n: Start one.
listener l: It runs.
Note: A\x1b note.

1 problem in 1 node, 2 groups, 0 projections and 1 listener, with 1 note.
`, printed("table"))
	require.JSONEq(t, `{"time": "2026-01-02T03:04:05Z", "problems": 1, "complete": true, "notes": ["A\u001b note."], "items": [
		{"kind": "group", "name": "größe\n", "stream": "$all", "verdict": "no consumers", "problem": true, "detail": "Start one.", "lag": 20,
		 "lagIsLowerBound": true, "oldestWaiting": "2026-01-02T03:00:45Z", "waitingSeconds": 200, "consumers": 0, "parked": 2, "filter": "f"},
		{"kind": "group", "name": "g", "stream": "s", "verdict": "behind", "problem": false, "lag": 5, "lagIsLowerBound": true, "lagAtMost": 9},
		{"kind": "listener", "name": "l", "verdict": "unknown", "problem": false, "detail": "It runs.", "checkpointStream": "c-l"},
		{"kind": "node", "name": "h:1", "verdict": "ok", "problem": false}]}`, printed("json"))
}
