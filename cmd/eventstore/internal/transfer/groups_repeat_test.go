package transfer_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/persistent"
)

// storeGroup creates a group again, with settings that persistent.Create may reject.
func (s side) storeGroup(stream, name string, where eventstore.Filter, change func(*groupconfig.Settings)) {
	s.T.Helper()
	require.NoError(s.T, groupconfig.Send(s.T.Context(), s.Client, groupconfig.Removal(stream, name), nil))
	synctest.Wait()
	settings := groupconfig.Settings{
		Stream: stream, Name: name, MessageTimeout: 30_000, LiveBuffer: 500, Buffer: 500, ReadBatch: 20,
		CheckpointAfter: 1000, CheckpointMin: 1, CheckpointMax: 1, Strategy: "RoundRobin",
	}
	if change != nil {
		change(&settings)
	}
	request := groupconfig.Change(messages.CreatePersistentSubscription, &settings, eventstore.Start, where)
	require.NoError(s.T, groupconfig.Send(s.T.Context(), s.Client, request, persistent.ErrGroupExists))
}

// requireRejectedGroup checks that the dry run and the run reject a job for a group, and write nothing.
func requireRejectedGroup(t *testing.T, to side, j func() transfer.Job, says string) {
	t.Helper()
	before := to.Position()
	for _, dry := range []bool{true, false} {
		job := j()
		job.DryRun = dry
		r, err := transfer.Run(t.Context(), job)
		require.ErrorIs(t, err, streamcopy.ErrRefused)
		require.ErrorContains(t, errors.Join(r.Errors...), "copy group")
		require.ErrorContains(t, errors.Join(r.Errors...), says)
	}
	require.Equal(t, before, to.Position())
}

func TestARepeatedCopyUpdatesItsOwnGroups(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := newSide(t, "26.1").overGRPC(), newSide(t, "23.10").overGRPC()
		never := func(s *groupconfig.Settings) { s.CheckpointMin, s.CheckpointMax = 1000, 1000 }
		from.Add("a-1", "b-1")
		from.storeGroup(eventstore.AllStreams, "changed", eventstore.StreamPrefix("a-"), never)
		from.storeGroup("a-1", "pinned", eventstore.Filter{}, func(s *groupconfig.Settings) { s.Strategy = "PinnedByCorrelation" })
		from.park(eventstore.AllStreams, "changed", "0@a-1")
		move(t, to, from)
		to.storeCheckpoint(eventstore.AllStreams, "changed", to.Position()) // as a group with a filter does without consumers

		from.storeGroup(eventstore.AllStreams, "changed", eventstore.StreamPrefix("b-"), never)
		from.park(eventstore.AllStreams, "changed", "0@b-1")
		from.storeCheckpoint("a-1", "pinned", eventstore.After(0))
		from.Add("a-1")
		move(t, to, from)
		require.Equal(t, []string{"0@b-1"}, to.parked(eventstore.AllStreams, "changed"))
		require.Equal(t, []string{"0@b-1"}, to.consume(eventstore.AllStreams, "changed"))
		require.Equal(t, []string{"1@a-1"}, to.consume("a-1", "pinned"))
		require.Equal(t, "PinnedByCorrelation", to.group("a-1", "pinned").Strategy)
	})
}

func TestACheckpointWithoutProgressIsNoUse(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1", "a-1")
		from.createGroup("a-1", "g", eventstore.At(1))
		run(t, job(to, from))
		to.storeCheckpoint("a-1", "g", eventstore.After(0))
		from.storeCheckpoint("a-1", "g", eventstore.After(1))
		run(t, job(to, from))
		require.Equal(t, []string{"2@a-1"}, to.consume("a-1", "g"))
	})
}

func TestAGroupThatTheSourceHasDeletedDoesNotStaySilently(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		for _, name := range []string{"unused", "used"} {
			from.createGroup("a-1", name, eventstore.Start)
		}
		run(t, job(to, from))
		to.createGroup("a-1", "own", eventstore.Start)
		to.consume("a-1", "used")

		other := newSide(t, "4.1")
		other.Add("b-1")
		require.Contains(t, strings.Join(run(t, job(to, other)).Notes, "\n"), `left unchanged ("a-1::own", "a-1::unused", "a-1::used")`)

		for _, name := range []string{"unused", "used"} {
			require.NoError(t, persistent.Delete(t.Context(), from.Client, "a-1", name))
		}
		notes := strings.Join(run(t, job(to, from)).Notes, "\n")
		require.Contains(t, notes, `left unchanged ("a-1::own", "a-1::used")`)
		require.Contains(t, notes, `deleted on the target too ("a-1::unused")`)
		require.Nil(t, to.group("a-1", "unused"))
		require.NotNil(t, to.group("a-1", "own"))
		require.NotNil(t, to.group("a-1", "used"))
	})
}

func TestAGroupThatConsumersHaveUsedIsNotChanged(t *testing.T) {
	for name, use := range map[string]func(to side){
		"checkpoint": func(to side) { to.consume("a-1", "g") },
		"parked":     func(to side) { to.park("a-1", "g", "0@a-1") },
		"replay":     func(to side) { to.replayed("a-1", "g", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			withTwo(t, func(t *testing.T, to, from side) {
				from.Add("a-1")
				from.createGroup("a-1", "g", eventstore.Start)
				from.park("a-1", "g", "0@a-1")
				run(t, job(to, from))
				use(to)
				before := to.Position()
				require.Contains(t, strings.Join(run(t, job(to, from)).Notes, "\n"), `rerun the command ("a-1::g")`)
				require.Equal(t, before, to.Position())

				again := func() transfer.Job { return job(to, from) }
				from.park("a-1", "g", "0@a-1")
				requireRejectedGroup(t, to, again, "has parked other messages")
				from.storeGroup("a-1", "g", eventstore.Filter{}, nil)
				requireRejectedGroup(t, to, again, "different settings")
			})
		})
	}
}

func TestAFilteredGroupIsReplacedOnlyIfItIsAnUnusedCopy(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from = from.overGRPC()
		again := func() transfer.Job { return job(to, from) }
		never := func(s *groupconfig.Settings) { s.CheckpointMin, s.CheckpointMax = 1000, 1000 }
		from.Add("a-1")
		from.storeGroup(eventstore.AllStreams, "g", eventstore.StreamPrefix("a-"), never)
		to.storeGroup(eventstore.AllStreams, "g", eventstore.StreamPrefix("own-"), never)
		requireRejectedGroup(t, to, again, "not known to come from an earlier copy")

		require.NoError(t, persistent.Delete(t.Context(), to.Client, eventstore.AllStreams, "g"))
		run(t, again())
		require.NotEmpty(t, to.consume(eventstore.AllStreams, "g"))
		from.storeGroup(eventstore.AllStreams, "g", eventstore.StreamPrefix("b-"), never)
		requireRejectedGroup(t, to, again, "consumers have used it")
	})
}

// The record that a copy has left for a group. This text never changes.
func TestTheRecordOfACopiedGroup(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from = from.overGRPC()
		from.Add("a-1")
		from.storeGroup(eventstore.AllStreams, "g", eventstore.StreamPrefix("a-"), nil)
		to.storeGroup(eventstore.AllStreams, "g", eventstore.StreamPrefix("b-"), nil)
		to.park(eventstore.AllStreams, "g", "0@b-1", "1@b-1")
		to.replayed(eventstore.AllStreams, "g", 1)
		to.Must(to.AppendOne(t.Context(), "$persistentsubscription-$all::g-copied", eventstore.Any, eventstore.EventData{
			Type: "$copiedGroup", JSON: true, Data: []byte(`{"starts":["start"],"firstParked":1,"lastParked":1}`),
		}))
		run(t, job(to, from))
		require.Equal(t, []string{"a-"}, to.group(eventstore.AllStreams, "g").Filter.Prefixes)
		require.Empty(t, to.parked(eventstore.AllStreams, "g"))
	})
}

// The next run needs the record to recognize parked messages that the target has not deleted with the group.
func TestAFailedReadAfterDeletingAGroupKeepsItsRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = "$persistentsubscription-a-1::g-copied"
		to, from := plainSide(t, "4.1"), plainSide(t, "4.1")
		from.Add("a-1")
		from.createGroup("a-1", "g", eventstore.Start)
		from.park("a-1", "g", "0@a-1")
		run(t, job(to, from))
		require.NoError(t, persistent.Delete(t.Context(), from.Client, "a-1", "g"))

		var deleted atomic.Bool
		to.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.DeletePersistentSubscription {
				deleted.Store(true)
			}
			if deleted.Load() && readsLastOf(f, records) {
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		_, err := transfer.Run(t.Context(), job(to, from))
		require.ErrorContains(t, err, `delete group "g"`)

		record, err := to.direct().LastEvent(t.Context(), records)
		require.NoError(t, err)
		require.Contains(t, string(record.Event.Data), `"lastParked":0`)
	})
}

func TestSettingsThatCreateRejectsAreCopied(t *testing.T) {
	eachWay(t, func(t *testing.T, move mover) {
		to, from := newSide(t, "26.1").overGRPC(), newSide(t, "4.1")
		from.Add("a-1")
		from.storeGroup("a-1", "g", eventstore.Filter{}, func(s *groupconfig.Settings) { s.CheckpointMin, s.CheckpointMax, s.MaxRetries = 0, 0, -1 })
		move(t, to, from)
		require.Equal(t, from.group("a-1", "g").Settings, to.group("a-1", "g").Settings)
	})
}

func TestTheDryRunFindsEachGroupThatCannotBeCopied(t *testing.T) {
	checkpoint := func(stream, text string) func(from side) {
		return func(from side) {
			from.overGRPC().createGroup(stream, "g", eventstore.Start)
			from.storeCheckpointText(stream, "g", text)
		}
	}
	settings := func(change func(*groupconfig.Settings)) func(from side) {
		return func(from side) { from.storeGroup("a-1", "g", eventstore.Filter{}, change) }
	}
	for says, c := range map[string]struct {
		version string
		prepare func(from side)
	}{
		`got "soon"`:                           {"26.1", checkpoint("a-1", "soon")},
		"not a valid checkpoint for a-1":       {"26.1", checkpoint("a-1", "C:1/P:1")},
		"beyond the end of $ce-a":              {"26.1", checkpoint("$ce-a", "7")},
		"beyond the end of $all":               {"26.1", checkpoint(eventstore.AllStreams, "C:999999999/P:999999999")},
		"$by_category is not running":          {"26.1", checkpoint("$ce-a", "0")},
		"$by_event_type is not running":        {"26.1", checkpoint("$et-added", "0")},
		"its stream has different events":      {"26.1", checkpoint("$streams", "0")},
		"different metadata events":            {"26.1", func(from side) { from.createGroup("$et-$metadata", "g", eventstore.At(1)) }},
		"less than the buffer":                 {"26.1", settings(func(s *groupconfig.Settings) { s.ReadBatch = s.Buffer })},
		"do not support the consumer strategy": {"4.1", settings(func(s *groupconfig.Settings) { s.Strategy = "PinnedByCorrelation" })},
		"has a different rule": {"26.1", func(from side) {
			checkpoint("$ce-a", "0")(from)
			definition := eventstore.JSONEvent("$ProjectionUpdated", map[string]any{"query": "last\n-", "enabled": true})
			from.Must(from.AppendOne(from.T.Context(), "$projections-$by_category", eventstore.Any, definition))
		}},
	} {
		t.Run(says, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				to, from := plainSide(t, c.version), newSide(t, "4.1")
				if to.Add("other"); c.version != "4.1" {
					to = to.overGRPC()
				}
				from.Add("a-1")
				synctest.Wait()
				c.prepare(from)
				requireRejectedGroup(t, to, func() transfer.Job {
					j := job(to, from)
					j.ToHTTP = to.Server.Admin(t)
					return j
				}, says)
			})
		})
	}
}

func TestGroupsNeedAnAdministratorOfTheTarget(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		from.createGroup("a-1", "g", eventstore.Start)
		require.NoError(t, to.Server.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "ada", FullName: "Ada", Password: "secret"}))
		asAda := func() transfer.Job {
			j := job(to, from)
			j.To = transfer.ToServer(streamcopy.Server{Client: to.Client, Calls: eventstore.As("ada", "secret")})
			return j
		}
		requireRejectedGroup(t, to, asAda, "read the target's groups")
		to.Must(to.AppendOne(t.Context(), "$settings", eventstore.Any, eventstore.JSONEvent("set", map[string]any{"$systemStreamAcl": map[string]any{"$r": "ada", "$mr": "ada"}})))
		requireRejectedGroup(t, to, func() transfer.Job {
			j := asAda()
			j.AcceptAccess = true
			return j
		}, "connect to the target as an admin")

		j := asAda()
		j.InUse, j.AcceptAccess = true, true
		require.Contains(t, strings.Join(run(t, j).Notes, "\n"), "a group is not copied")
	})
}

// Over TCP an empty server does not show whether it runs projections. The run finds out before the writers are stopped.
func TestFollowingEndsIfAProjectionNeverWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "4.1"), newSide(t, "4.1")
		from.Add("a-1")
		synctest.Wait()
		from.createGroup("$ce-a", "g", eventstore.End)
		j, startedAt := job(to, from), time.Now()
		j.Stop, j.OnRound = make(chan struct{}), func(bool) { t.Error("the copy must not catch up") }
		j.OnPlan = func(r streamcopy.Report) { require.Contains(t, strings.Join(r.Notes, "\n"), "depend on a projection") }
		r, err := transfer.Run(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrIncomplete)
		require.ErrorContains(t, errors.Join(r.Errors...), "let the target's projections catch up")
		require.Less(t, time.Since(startedAt), time.Minute)
	})
}
