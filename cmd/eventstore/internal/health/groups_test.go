package health_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/health"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/testkit/incidents"
	"github.com/goeventstore/eventstore/persistent"
)

func taking(d time.Duration) func(context.Context, *persistent.Message) error {
	return func(ctx context.Context, _ *persistent.Message) error { return pause.For(ctx, d) }
}

func TestWorkingGroupsAreNoProblem(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("few", 200)
		s.Append("quiet", 3)
		s.Append("busy", 2000)
		time.Sleep(longAgo)
		trickle(s, "busy", time.Second)
		trickle(s, "rare", 25*time.Second)
		s.Work("few", "slow", taking(time.Second))
		s.Work("busy", "busy", taking(400*time.Millisecond))
		s.Work("rare", "rare", taking(20*time.Second))
		s.Work("quiet", "quiet", nil)
		s.Create("none", "unused")
		want := map[string]string{"slow": "behind", "busy": "behind", "rare": "ok", "quiet": "ok", "unused": "no consumers"}
		if private.Session(s.Client).GRPC() {
			s.Work(eventstore.AllStreams, "all", nil)
			want["all"] = "ok"
		}
		time.Sleep(time.Second)
		throughout(t, s, 100*time.Second, func(r health.Report) {
			require.Equal(t, want, verdicts(r, health.Group))
			require.Zero(t, r.Problems())
		})
	})
}

func TestAWorkerThatHangsOnReplayedMessagesIsStalled(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("jobs", 10)
		s.Work("jobs", "mail", func(ctx context.Context, m *persistent.Message) error {
			if m.Link != nil {
				return incidents.Hang(ctx, m)
			}
			return &persistent.NackError{Action: persistent.ActionPark}
		})
		time.Sleep(longAgo)
		require.NoError(t, s.Admin.ReplayParked(t.Context(), "jobs", "mail"))
		time.Sleep(time.Second)
		checker := func() *health.Checker { return &health.Checker{StalledAfter: 10 * time.Second} }
		require.Equal(t, "ok", verdicts(check(t, checker(), s), health.Group)["mail"], "the replay is new")
		time.Sleep(15 * time.Second)
		require.Equal(t, "stalled!", verdicts(check(t, checker(), s), health.Group)["mail"])
	})
}

// The server delivers messages again after their timeout, which is no progress.
func TestGroupsThatFinishNothingAreStalled(t *testing.T) {
	overTCPOrBoth(t, func(t *testing.T, s *incidents.Scene) {
		s.Append("few", 20)
		s.Append("many", 2000)
		settings := persistent.DefaultSettings()
		settings.MaxRetries = 1_000_000
		want := map[string]string{}
		for _, stream := range []string{"few", "many"} {
			for name, h := range map[string]func(context.Context, *persistent.Message) error{
				"hangs": incidents.Hang,
				"fails": func(context.Context, *persistent.Message) error { return &persistent.NackError{Delay: time.Second} },
			} {
				require.NoError(t, persistent.Create(t.Context(), s.Client, stream, stream+name, settings))
				s.Join(stream, stream+name, h)
				want[stream+name] = "stalled!"
			}
			trickle(s, stream, 10*time.Second)
		}
		require.Equal(t, "ok", verdicts(check(t, new(health.Checker), s), health.Group)["fewhangs"], "the events are new")
		time.Sleep(61 * time.Second)
		require.Equal(t, "ok", verdicts(check(t, &health.Checker{StalledAfter: time.Hour}, s), health.Group)["fewfails"])
		throughout(t, s, 70*time.Second, func(r health.Report) {
			found := verdicts(r, health.Group)
			for _, name := range []string{"fewhangs", "manyhangs"} { // such a worker leaves when the repeated messages overflow its window
				found[name] = strings.Replace(found[name], "no consumers", "stalled", 1)
			}
			require.Equal(t, want, found)
		})
	})
}

func TestALaterCheckDoesNotWait(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		s.Append("s", 20)
		s.Work("s", "g", incidents.Hang)
		time.Sleep(2 * time.Minute)
		var c health.Checker
		for _, want := range []time.Duration{2500 * time.Millisecond, 0} {
			startedAt := time.Now()
			require.Equal(t, "stalled!", verdicts(check(t, &c, s), health.Group)["g"])
			require.Equal(t, want, time.Since(startedAt))
		}
	})
}

func TestFilteredGroupsAreNamed(t *testing.T) {
	inBubble(t, incidents.Options{GRPC: true}, func(t *testing.T, s *incidents.Scene) {
		settings := persistent.DefaultSettings()
		settings.Where = eventstore.StreamPrefix("order-")
		for _, name := range []string{"works", "dead"} {
			require.NoError(t, persistent.Create(t.Context(), s.Client, eventstore.AllStreams, name, settings))
		}
		s.Join(eventstore.AllStreams, "works", nil)
		s.Append("order-1", 3)
		time.Sleep(time.Second)
		r := check(t, new(health.Checker), s)
		require.Equal(t, map[string]string{"works": "filtered", "dead": "no consumers!"}, verdicts(r, health.Group))
		for _, name := range []string{"works", "dead"} {
			require.Equal(t, `stream prefix "order-"`, itemOf(t, r, name).Filter)
			require.Contains(t, itemOf(t, r, name).Detail, groupconfig.FilterRisk)
		}
	})
}

func TestAUserWithoutPermissionsGetsNotes(t *testing.T) {
	overBoth(t, func(t *testing.T, s *incidents.Scene) {
		require.NoError(t, s.Admin.CreateUser(t.Context(), admin.NewUser{Login: "ada", FullName: "Ada", Password: "secret"}))
		s.Append("s", 20)
		s.Work("s", "hangs", incidents.Hang)
		s.Create("s", "dead")
		s.Work("s", "parks", func(context.Context, *persistent.Message) error {
			return &persistent.NackError{Action: persistent.ActionPark}
		})
		time.Sleep(2 * time.Minute)
		as := func(password string) (health.Report, error) {
			server := serverOf(s.Client, s.Server.Admin(t, eventstore.WithCredentials("ada", password)))
			server.CallOptions = []eventstore.CallOption{eventstore.As("ada", password)}
			return new(health.Checker).Check(t.Context(), server)
		}
		r, err := as("secret")
		require.NoError(t, err)
		require.Equal(t, map[string]string{"hangs": "stalled!", "dead": "no consumers!", "parks": "unknown"}, verdicts(r, health.Group))
		require.Equal(t, "ok", verdicts(r, health.Projection)["$streams"])
		require.False(t, r.Incomplete)
		notes := strings.Join(r.Notes, "\n")
		require.Contains(t, notes, "Could not search for listeners because this user is not allowed to read $all")
		require.Regexp(t, `The lag of projection "\$by_category", .* and \d more is unknown: access denied`, notes)

		_, err = as("wrong")
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	})
}

func TestWithoutTheHTTPAPI(t *testing.T) {
	inBubble(t, incidents.Options{}, func(t *testing.T, s *incidents.Scene) {
		r, err := new(health.Checker).Check(t.Context(), health.Server{
			Client: s.Client, Admin: func(context.Context) (*admin.Admin, error) { return nil, errors.New("no port") },
		})
		require.NoError(t, err)
		require.True(t, r.Incomplete)
		require.Equal(t, []string{"Nodes, groups and projections were not checked: no port."}, r.Notes)
	})
}
