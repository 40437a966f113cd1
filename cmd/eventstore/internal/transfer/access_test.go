package transfer_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/typed"
)

// define stores the definition of a system projection as a real server does.
func (s side) define(projection, query string, enabled bool) {
	s.T.Helper()
	s.Put("$projections-"+projection, "$ProjectionUpdated", fmt.Sprintf(`{"query":%q,"enabled":%v}`, query, enabled))
}

// requireRejected checks that a dry run and a run are rejected for a reason, and store nothing.
func requireRejected(t *testing.T, to side, newJob func() transfer.Job, reason string) {
	t.Helper()
	before := to.Position()
	for _, dry := range []bool{true, false} {
		j := newJob()
		j.DryRun, j.AcceptAccess = dry, false
		r, err := transfer.Run(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrRefused, reason)
		require.ErrorContains(t, errors.Join(r.Errors...), reason)
	}
	require.Equal(t, before, to.Position(), reason)
}

const staffReads = `{"$userStreamAcl":{"$r":"staff"},}`

func TestACopyThatWouldBeMoreReadableStops(t *testing.T) {
	for reason, c := range map[string]struct{ open, fix func(to, from side) }{
		`let role "$all" read "a-1"`: {
			func(_, from side) { from.Put("$settings", "$settings", staffReads) },
			func(to, _ side) { to.Put("$settings", "$settings", `{"$userStreamAcl":{"$r":["$admins"]}}`) },
		},
		`let role "guest" read "a-1" or its metadata`: {
			func(to, from side) {
				from.Put("$settings", "$settings", `{"$userStreamAcl":{"$mr":"staff"}}`)
				to.Put("$settings", "$settings", `{"$userStreamAcl":{"$mr":["staff","guest"]}}`)
			},
			func(_, from side) { from.PutMetadata("a-1", `{"$acl":{"$mr":"staff"}}`) },
		},
		`role "guest" can read $all`: {
			func(to, from side) { from.AddUser("ada"); to.PutMetadata("$all", `{"$acl":{"$r":"guest"}}`) },
			func(to, _ side) { to.PutMetadata("$all", `{}`) },
		},
		"authorization policies": {
			func(_, from side) { from.Put("$authorization-policy-settings", "changed", `{"type":"streampolicy"}`) },
			func(to, _ side) { to.Put("$authorization-policy-settings", "changed", `{ "type": "streampolicy" }`) },
		},
		"only the target runs $by_event_type": {
			func(to, from side) {
				from.PutMetadata("a-1", `{"$acl":{"$r":"hr"}}`)
				from.define("$by_event_type", "", false)
				to.define("$by_event_type", "", true)
			},
			func(to, _ side) { to.define("$by_event_type", "", false) },
		},
		"$ce-a has its own ACL": {
			func(_, from side) {
				from.PutMetadata("$ce-a", `{"$acl":{"$r":"hr"}}`)
				from.define("$by_category", "last\r\n-", true)
			},
			func(to, _ side) { to.define("$by_category", "last\n-\n", true) },
		},
	} {
		for _, ways := range []func(*testing.T, side, side) transfer.Job{importJob, func(_ *testing.T, to, from side) transfer.Job { return job(to, from) }} {
			synctest.Test(t, func(t *testing.T) {
				to, from := newSide(t, "26.1").overGRPC(), newSide(t, "23.10")
				from.Add("a-1")
				synctest.Wait() // for the projections
				c.open(to, from)
				requireRejected(t, to, func() transfer.Job { return ways(t, to, from) }, reason)
				accepting := ways(t, to, from)
				accepting.DryRun = true
				require.Contains(t, notes(run(t, accepting)), reason)
				c.fix(to, from)
				require.NotContains(t, notes(run(t, ways(t, to, from))), "expose protected data")
			})
		}
	}
}

// Each case first checks with an ordinary user what the servers do.
func TestLinksThatOnlyTheSourceProtectsStopTheCopy(t *testing.T) {
	for _, c := range []struct {
		from, to, through, reason string
	}{
		{"4.1", "23.10", "$ce-hr", `everyone could read "hr-1" through the streams of $by_category, $by_event_type`},
		{"5.0", "26.1", "index-1", `readers of "index-1" could read "hr-1"`},
		{"4.1", "5.0", "$ce-hr", ""},
		{"23.10", "26.1", "index-1", ""},
	} {
		for _, newJob := range []func(*testing.T, side, side) transfer.Job{importJob, func(_ *testing.T, to, from side) transfer.Job { return job(to, from) }} {
			synctest.Test(t, func(t *testing.T) {
				to, from := newSide(t, c.to), newSide(t, c.from)
				from.PutMetadata("hr-1", `{"$acl":{"$r":"hr"}}`)
				from.Add("hr-1")
				from.Must(from.AppendOne(t.Context(), "index-1", eventstore.Any, eventstore.EventData{Type: "$>", Data: []byte("0@hr-1")}))
				reads := func(s side) bool {
					synctest.Wait()
					e, err := s.ReadEvent(t.Context(), c.through, eventstore.Start, s.AddUser("bob"))
					return err == nil && e.Event != nil && e.Event.Stream == "hr-1"
				}
				before := reads(from)
				withHTTP := func() transfer.Job {
					j := newJob(t, to, from)
					j.ToHTTP = to.Server.Admin(t)
					return j
				}
				if c.reason != "" {
					requireRejected(t, to, withHTTP, c.reason)
				}
				require.Equal(t, c.reason != "", strings.Contains(notes(run(t, withHTTP())), "expose protected data"))
				require.Equal(t, c.reason != "", reads(to) && !before)
			})
		}
	}
}

func TestACopyOfACategoryChecksTheDefaultsToo(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		from.Put("$settings", "$settings", staffReads)
		for reason, user := range map[string]eventstore.CallOption{"let role": nil, "not allowed to read those of the target": to.AddUser("app")} {
			requireRejected(t, to, func() transfer.Job {
				j := job(to, from)
				j.To, j.Select.Category, j.InUse = transfer.ToServer(streamcopy.Server{Client: to.Client, Calls: user}), "a", true
				return j
			}, reason)
		}
	})
}

func TestDefaultsThatChangeWhileFollowingStopTheCopy(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		j, stop := job(to, from), make(chan struct{})
		j.Stop, j.AcceptAccess = stop, false
		j.OnRound = func(bool) {
			from.Put("$settings", "$settings", staffReads)
			close(stop)
		}
		r, err := transfer.Run(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrIncomplete)
		require.ErrorIs(t, errors.Join(r.Errors...), streamcopy.ErrMoreReadable)
	})
}

func TestATargetWithoutAuthenticationGetsOnlyPublicStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from, openSource := sideWith(t, server.Config{NoAuth: true}), newSide(t, "4.1"), sideWith(t, server.Config{NoAuth: true})
		from.Add("a-1")
		require.NotContains(t, notes(directly(t, to, from)), "expose protected data")
		from.PutMetadata("a-2", `{"$acl":{"$r":"hr"}}`)
		requireRejected(t, to, func() transfer.Job { return job(to, from) }, `runs without authentication, so everyone could read "a-2"`)
		openSource.PutMetadata("b-1", `{"$acl":{"$r":"hr"}}`)
		require.NotContains(t, notes(directly(t, to, openSource)), "expose protected data")
	})
}

const projectedMetadata = `{"$acl":{"$r":"$all","$mr":"$all"}}`

func TestTheAccessListOfAProjectedStreamIsCopied(t *testing.T) {
	eachMove(t, func(t *testing.T, to, from side, move func() streamcopy.Report) {
		from.Add("a-1", "a-1", "b-1")
		synctest.Wait() // for the projections
		from.PutMetadata("$ce-a", `{"$tb":1,"$acl":{"$r":"hr"}}`)
		from.PutMetadata("$et-added", `{}`) // it removes the access list that the projection has written
		from.PutMetadata("$ce-b", projectedMetadata)
		to.PutMetadata("$et-added", projectedMetadata)
		move()
		synctest.Wait()
		require.JSONEq(t, `{"$acl":{"$r":"hr"}}`, to.rawMetadata("$ce-a"))
		require.Equal(t, `{}`, to.rawMetadata("$et-added"))
		own, err := to.LastEvent(t.Context(), "$$$ce-b")
		require.NoError(t, err)
		require.Zero(t, own.Event.Number, "only the projection has written them")

		to.PutMetadata("$ce-a", `{"$acl":{"$r":"bank"}}`)
		requireRejected(t, to, func() transfer.Job { return job(to, from) }, `metadata of "$ce-a": the copy would overwrite different metadata`)
	})
}

// A real projection replaces the metadata of a stream when it writes the first link.
func TestAnAccessListIsRestoredAfterTheProjectionHasReplacedIt(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		const hr = `{"$acl":{"$r":"hr"}}`
		from.Add("a-1")
		from.PutMetadata("$ce-late", hr)
		j, stop := job(to, from), make(chan struct{})
		j.Stop = stop
		j.OnRound = func(bool) {
			require.JSONEq(t, hr, to.rawMetadata("$ce-late"))
			to.PutMetadata("$ce-late", projectedMetadata)
			time.Sleep(time.Second)
			close(stop)
		}
		require.Contains(t, notes(run(t, j)), `restore their ACLs ("$ce-late")`)
		require.JSONEq(t, hr, to.rawMetadata("$ce-late"))
	})
}

func TestAKeyThatIsErasedOnOneSideOnlyIsAnError(t *testing.T) {
	for reason, erase := range map[string]func(t *testing.T, to, from side){
		"erased on the target": func(t *testing.T, to, _ side) {
			require.NoError(t, typed.StreamKeys(to.Client, "person").Erase(t.Context(), "7"))
		},
		"erased on the target is still readable": func(t *testing.T, to, _ side) { to.Must(to.HardDelete(t.Context(), "person-7", eventstore.Any)) },
		"erased in the source": func(t *testing.T, _, from side) {
			from.Must(from.Delete(t.Context(), "person-7", eventstore.Any))
		},
	} {
		withTwo(t, func(t *testing.T, to, from side) {
			_, err := typed.StreamKeys(from.Client, "person").Key(t.Context(), "7")
			require.NoError(t, err)
			run(t, inUse(to, from, "person"))
			erase(t, to, from)
			r, err := transfer.Run(t.Context(), inUse(to, from, "person"))
			require.ErrorIs(t, err, streamcopy.ErrIncomplete, reason)
			require.ErrorContains(t, errors.Join(r.Errors...), reason)
		})
	}
}

func inUse(to, from side, category string) transfer.Job {
	j := job(to, from)
	j.Select.Category, j.InUse = category, true
	return j
}

func TestEventsThatOnlyTheTargetHasDeletedAreNamed(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1")
		run(t, inUse(to, from, "a"))
		require.NoError(t, to.TruncateBefore(t.Context(), "a-1", 1))
		require.Contains(t, notes(run(t, inUse(to, from, "a"))), `delete them in the source too ("a-1")`)
	})
}
