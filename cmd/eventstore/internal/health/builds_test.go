package health_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
)

// buildReport is the last report of a build of the model "lots", which follows a stream with five events. Its times say
// how many seconds before the check something happened.
type buildReport struct {
	name, tenant                string
	started, caughtUp, reported int // caughtUp is zero if it never has
	state                       incidents.Object
}

// These are the states of a buildReport.
var (
	serving    = incidents.Object{"state": "caught up", "handled": "after 4"}
	building   = incidents.Object{"handled": "after 1", "progress": 0.4}
	killed     = incidents.Object{"state": "caught up", "handled": "after 2"}
	exited     = incidents.Object{"state": "exited", "handled": "after 2"}
	failed     = incidents.Object{"state": "failed", "error": "no such column"}
	stuck      = incidents.Object{"handled": "after 2", "problem": "the handler fails", "stuck": "3@s"}
	hasSkipped = incidents.Object{"state": "caught up", "handled": "after 4", "failures": "parked"}
)

// stageBuilds writes each report at its time, and returns when the check is due.
func stageBuilds(t *testing.T, s *incidents.Scene, reports ...buildReport) {
	t.Helper()
	s.Append("s", 5)
	end := time.Now().Add(2 * time.Minute)
	ago := func(seconds int) time.Time { return end.Add(-time.Duration(seconds) * time.Second) }

	for _, r := range slices.SortedFunc(slices.Values(reports), func(a, b buildReport) int { return b.reported - a.reported }) {
		time.Sleep(time.Until(ago(r.reported)))
		build := incidents.Object{"model": "lots", "lineage": r.tenant, "startedAt": ago(r.started)}
		if r.caughtUp > 0 {
			build["caughtUpAt"] = ago(r.caughtUp)
		}
		description := incidents.Object{"stream": "s", "build": build}
		maps.Copy(description, r.state)
		if r.state["progress"] != nil {
			description["advancedAt"] = time.Now()
		}
		s.Report(r.name, description)

		if r.state["failures"] != nil {
			link := eventstore.EventData{Type: "$>", Data: []byte("0@s"), Metadata: []byte(`{"listener":"` + r.name + `","attempts":1}`)}
			_, err := s.Client.AppendOne(t.Context(), "parked", eventstore.Any, link)
			require.NoError(t, err)
		}
	}
	time.Sleep(time.Until(end))
}

func TestWhichBuildsAreOld(t *testing.T) {
	v1 := func(started, caughtUp, reported int, state incidents.Object) buildReport {
		return buildReport{name: "v1", started: started, caughtUp: caughtUp, reported: reported, state: state}
	}
	v2 := func(started, caughtUp, reported int, state incidents.Object) buildReport {
		return buildReport{name: "v2", started: started, caughtUp: caughtUp, reported: reported, state: state}
	}

	for name, c := range map[string]struct {
		v1, v2 buildReport
		want   [2]string
	}{
		"a rollout":                          {v1(900, 800, 100, serving), v2(90, 0, 1, building), [2]string{"ok", "behind"}},
		"the serving build dies during it":   {v1(900, 800, 100, killed), v2(90, 0, 1, building), [2]string{"stalled!", "behind"}},
		"the serving build fails during it":  {v1(900, 800, 50, failed), v2(90, 0, 1, building), [2]string{"stopped!", "behind"}},
		"the old release was stopped first":  {v1(900, 800, 95, exited), v2(90, 0, 1, building), [2]string{"old", "behind"}},
		"the old build has exited":           {v1(900, 800, 70, exited), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"the old build was killed":           {v1(900, 800, 70, killed), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"the old build had failed":           {v1(900, 800, 70, failed), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"the old build was killed, stuck":    {v1(900, 800, 70, stuck), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"the old build was killed, idle":     {v1(900, 800, 70, hasSkipped), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"the old build still runs, stuck":    {v1(900, 800, 10, stuck), v2(200, 100, 100, serving), [2]string{"stalled!", "ok"}},
		"the old build was in a crash loop":  {v1(111, 800, 110, failed), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"a standby of the old build ran":     {v1(800, 90, 80, exited), v2(200, 100, 100, serving), [2]string{"old", "ok"}},
		"the old build restarted meanwhile":  {v1(150, 140, 90, exited), v2(200, 100, 50, hasSkipped), [2]string{"old", "parked!"}},
		"a rollback that catches up":         {v1(60, 800, 1, building), v2(200, 100, 70, exited), [2]string{"behind", "old"}},
		"a rollback":                         {v1(90, 80, 80, serving), v2(200, 100, 70, killed), [2]string{"ok", "old"}},
		"a rollback after a failure":         {v1(90, 80, 80, serving), v2(200, 0, 100, failed), [2]string{"ok", "old"}},
		"a rollback that fails":              {v1(60, 800, 50, failed), v2(200, 100, 10, serving), [2]string{"stopped!", "ok"}},
		"a rollout was canceled":             {v1(900, 800, 50, serving), v2(200, 0, 100, exited), [2]string{"ok", "old"}},
		"the new build has failed":           {v1(900, 800, 50, serving), v2(200, 0, 100, failed), [2]string{"ok", "stopped!"}},
		"it has failed after its catch-up":   {v1(900, 800, 50, serving), v2(200, 110, 100, failed), [2]string{"ok", "stopped!"}},
		"the new build is stuck":             {v1(900, 800, 5, serving), v2(200, 0, 10, stuck), [2]string{"ok", "stalled!"}},
		"the new build was killed":           {v1(900, 800, 5, serving), v2(200, 0, 100, building), [2]string{"ok", "stalled!"}},
		"the new build has skipped an event": {v1(900, 800, 5, serving), v2(200, 100, 100, hasSkipped), [2]string{"ok", "parked!"}},
		"all have exited":                    {v1(900, 800, 90, exited), v2(200, 100, 50, exited), [2]string{"old", "stopped!"}},
		"all were killed":                    {v1(900, 800, 90, killed), v2(200, 100, 100, killed), [2]string{"old", "stalled!"}},
		"all have exited after a rollback":   {v1(90, 80, 50, exited), v2(200, 100, 70, exited), [2]string{"stopped!", "old"}},
		"all have exited before a catch-up":  {v1(900, 800, 90, exited), v2(80, 0, 50, exited), [2]string{"stopped!", "stopped!"}},
		"the old build only looks alive":     {v1(900, 800, 90, serving), v2(200, 100, 50, exited), [2]string{"ok", "stopped!"}},
		"two tenants": {
			v1(900, 800, 70, exited),
			buildReport{name: "v2", tenant: "other", started: 200, caughtUp: 100, reported: 10, state: serving},
			[2]string{"stopped!", "ok"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, incidents.Options{Server: withoutProjections}, func(t *testing.T, s *incidents.Scene) {
				stageBuilds(t, s, c.v1, c.v2)
				require.Equal(t, map[string]string{"v1": c.want[0], "v2": c.want[1]}, listenerVerdicts(t, s))

				// The view of one listener agrees with the whole report.
				for i, name := range []string{"v1", "v2"} {
					r, err := new(health.Checker).CheckListener(t.Context(), serverOf(s.Client, s.Admin), "listener_report-"+name)
					require.NoError(t, err)
					require.Equal(t, map[string]string{name: c.want[i]}, verdicts(health.Report{Items: []health.Item{r.Item}}, health.Listener))
				}
			})
		})
	}
}

func TestBuildsAreSelectedByTheNameOfTheirModel(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		stageBuilds(t, s,
			buildReport{name: "a", started: 900, caughtUp: 800, reported: 70, state: stuck},
			buildReport{name: "z", started: 200, caughtUp: 100, reported: 100, state: serving})
		// Only a report can say that a listener is a build.
		s.Report("lots_v1_k3x7q2ab", incidents.Object{"stream": "s", "state": "failed"})
		s.Report("m", incidents.Object{"stream": "s", "state": "caught up", "handled": "after 4"})
		selected := func(names ...string) map[string]string {
			return verdicts(check(t, &health.Checker{Listeners: names}, s), health.Listener)
		}

		require.Equal(t, map[string]string{"a": "old", "z": "ok"}, selected("lots"))
		require.Equal(t, map[string]string{"a": "old"}, selected("listener_report-a"))
		require.Equal(t, map[string]string{"a": "old", "z": "ok", "m": "ok"}, selected("lots", "listener_report-a", "listener_report-m"))
		require.Equal(t, map[string]string{"bids": "missing!"}, selected("bids"))

		r := check(t, new(health.Checker), s)
		var order []string
		for _, item := range r.Items {
			if item.Kind == health.Listener {
				order = append(order, item.Model+" "+item.Name)
			}
		}
		require.Equal(t, []string{" lots_v1_k3x7q2ab", "lots z", "lots a", " m"}, order)
		old := itemOf(t, r, "a")
		require.Nil(t, old.Lag)
		require.Zero(t, old.OldestUnhandled())
		require.Empty(t, old.Causes)

		one, err := new(health.Checker).CheckListener(t.Context(), serverOf(s.Client, s.Admin), "lots")
		require.NoError(t, err)
		require.Equal(t, "z", one.Name)
		require.Equal(t, map[string]string{"a": "old", "z": "ok"}, verdicts(health.Report{Items: one.Builds}, health.Listener))
	})
}

func TestTheStoredFormOfABuild(t *testing.T) {
	inBubble(t, incidents.Options{Server: withoutProjections}, func(t *testing.T, s *incidents.Scene) {
		s.Append("lot-1", 1)
		for name, record := range map[string]string{
			"lots_v1_k3x7q2ab": `{"at":"start","owner":"shop-1","listener":{"name":"lots_v1_k3x7q2ab","stream":"$all","filter":{"category":"lot"},` +
				`"build":{"model":"lots","lineage":"lots_v1_k3x7q2ab","startedAt":"1999-12-01T10:00:00Z","caughtUpAt":"1999-12-01T10:00:02Z"},"state":"failed"}}`,
			"lots_v2_m5d2w7hc": `{"at":"start","owner":"shop-2","listener":{"name":"lots_v2_m5d2w7hc","stream":"$all","filter":{"category":"lot"},` +
				`"build":{"model":"lots","lineage":"lots_v1_k3x7q2ab","startedAt":"1999-12-02T10:00:00Z","caughtUpAt":"1999-12-02T10:05:00Z"},"state":"caught up"}}`,
		} {
			_, err := s.Client.AppendOne(t.Context(), "listener_report-"+name, eventstore.Any, eventstore.EventData{Type: "checkpoint", Data: []byte(record)})
			require.NoError(t, err)
		}

		r := check(t, &health.Checker{Listeners: []string{"lots"}}, s)
		require.Equal(t, map[string]string{"lots_v1_k3x7q2ab": "old", "lots_v2_m5d2w7hc": "ok"}, verdicts(r, health.Listener))
	})
}
