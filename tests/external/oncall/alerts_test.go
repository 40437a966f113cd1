package oncall

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// ListenerIsTooSlow fired minutes after a deployment had repaired the listener, because it counted the old replica.
// The histories are in promtool's notation, with four samples a minute. "stale" is the end of a replica.
func TestAlertsIgnoreReplacedReplicas(t *testing.T) {
	testenv.FullLaneOnly(t) // it needs promtool
	const (
		behind  = "eventstoredb_listener_behind_seconds"
		problem = "eventstoredb_listener_problem_duration_seconds"
	)
	for name, c := range map[string]struct {
		old, next map[string]string // the history of each metric on two replicas
		from      int               // the minute from which the alerts count
		alerts    []string
	}{
		"a deployment repairs a slow listener after 8 minutes": {
			old:  map[string]string{behind: "0+10x32 stale"},
			next: map[string]string{behind: "_x33 0x100"},
			from: 9,
		},
		"a deployment repairs a stuck listener after 8 minutes": {
			old:  map[string]string{behind: "0+15x32 stale", problem: "0+15x32 stale"},
			next: map[string]string{behind: "_x33 0x100", problem: "_x33 0x100"},
			from: 10, // ListenerHasAProblem lasts a minute longer than a problem, to span the restarts of a replica
		},
		"a slow listener is not repaired": {
			old:    map[string]string{behind: "0+10x130"},
			alerts: []string{"ListenerIsBehind", "ListenerIsTooSlow"},
		},
		"the new replica is slow too": {
			old:    map[string]string{behind: "0+10x32 stale"},
			next:   map[string]string{behind: "_x33 330+10x100"},
			from:   20,
			alerts: []string{"ListenerIsBehind", "ListenerIsTooSlow"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var history []map[string]string
			for instance, metrics := range map[string]map[string]string{"old": c.old, "next": c.next} {
				for metric, values := range metrics {
					series := fmt.Sprintf(`%s{job="shop",instance=%q,eventstoredb_listener_name="totals"}`, metric, instance)
					history = append(history, map[string]string{"series": series, "values": values})
				}
			}
			requireFiring(t, history, time.Duration(c.from)*time.Minute, 30*time.Minute, c.alerts)
		})
	}
}

// The service has a saga with only a deadline, so it has no metric of a listener.
func TestAlertsOfADeadline(t *testing.T) {
	testenv.FullLaneOnly(t) // it needs promtool
	for name, c := range map[string]struct {
		overdue string
		alerts  []string
	}{
		"none is overdue":            {overdue: "0x60"},
		"a burst takes a minute":     {overdue: "0x10 900x3 0x50"},
		"one stays overdue":          {overdue: "0x10 1x50", alerts: []string{"DeadlinesAreOverdue"}},
		"a restart hides it briefly": {overdue: "0x10 1x5 0 1x5 0x40", alerts: []string{"DeadlinesAreOverdue"}},
	} {
		t.Run(name, func(t *testing.T) {
			const labels = `{job="shop",instance="pod-1",eventstoredb_deadline_name="billing/bill/due"}`
			requireFiring(t, []map[string]string{
				{"series": "eventstoredb_deadline_open" + labels, "values": "1000x60"},
				{"series": "eventstoredb_deadline_overdue" + labels, "values": c.overdue},
			}, 0, 15*time.Minute, c.alerts)
		})
	}
}

type object = map[string]any

// requireFiring requires that exactly these alerts of the manual fire between two times of a history.
func requireFiring(t *testing.T, history []map[string]string, from, to time.Duration, alerts []string) {
	t.Helper()
	samples := []object{}
	for _, name := range alerts {
		samples = append(samples, object{"labels": fmt.Sprintf("{alertname=%q}", name), "value": 1})
	}
	fired := fmt.Sprintf(`group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[%.0fs]))`, (to - from).Seconds())
	test, err := json.Marshal(object{"rule_files": []string{"rules.yml"}, "evaluation_interval": "15s", "tests": []object{{
		"interval": scrapeInterval.String(), "input_series": history,
		"promql_expr_test": []object{{"expr": fired, "eval_time": fmt.Sprintf("%.0fs", to.Seconds()), "exp_samples": samples}},
	}}})
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules(t)), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "test.yml"), test, 0o600))
	out, err := exec.CommandContext(t.Context(), "promtool", "test", "rules", filepath.Join(dir, "test.yml")).CombinedOutput()
	require.NoError(t, err, "%s", out)
}
