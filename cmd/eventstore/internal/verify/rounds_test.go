package verify_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/verify"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
)

func TestAServerThatHasLostEventsIsNoticed(t *testing.T) {
	for name, tt := range map[string]struct {
		backup  []string // the original has a-1/0, b-1/0 and b-1/1
		problem [2]string
	}{
		"empty":        {nil, [2]string{"the target has additional events", "it is missing from the target"}},
		"older":        {[]string{"a-1/0", "b-1/0"}, [2]string{"the target has additional events", "the target is missing events 1 to 1"}},
		"lost stream":  {[]string{"a-1/0"}, [2]string{`"b-1": the target has additional events`, `"b-1": it is missing from the target`}},
		"as long":      {[]string{"a-1/0", "b-1/0", "b-1/x"}, [2]string{"event 1 has a different ID", "event 1 has a different ID"}},
		"grown longer": {[]string{"a-1/0", "b-1/0", "other/0", "$stats-1/0"}, [2]string{"the target has additional events", "the target is missing events"}},
	} {
		for i, restored := range []string{"source", "target"} {
			t.Run(name+" "+restored, func(t *testing.T) {
				restore.Run(t, func(t *testing.T, r *restore.Pair) {
					original, other := side{r.Client, t, r.Original.Server}, newSide(t, "23.10", false)
					p := []pair{{original, other}, {other, original}}[i]
					side{r.Backup.Direct, t, r.Backup.Server}.add(tt.backup...)
					original.add("a-1/0", "b-1/0", "b-1/1")
					other.add("a-1/0", "b-1/0", "b-1/1")
					v := p.verifier(verify.Options{})
					passes(t)(p.after(v, false))
					upTo := p.from.end()
					r.Restore()
					report, err := v.After(t.Context(), verify.Round{UpTo: upTo})
					require.Error(t, err)
					require.Contains(t, notes(report), "the "+restored+" no longer has the last event")
					require.Contains(t, fmt.Sprint(report.Problems), tt.problem[i])
				})
			})
		}
	}
}

func TestATargetThatLosesEventsDuringTheLastRoundIsNoticed(t *testing.T) {
	restore.Run(t, func(t *testing.T, r *restore.Pair) {
		p := pair{newSide(t, "23.10", false), side{r.Client, t, r.Original.Server}}
		p.add("a-1/0")
		v := p.verifier(verify.Options{})
		passes(t)(p.after(v, false))
		p.from.during(messages.ReadStreamEventsBackward, r.Restore)
		fails(t, differs, "the target: it lost events during the verification")(p.after(v, true))
	})
}

func TestAScavengeOfTheLastEventIsNoLoss(t *testing.T) {
	withVerified(t, "both", verify.Options{}, func(t *testing.T, p pair, v *verify.Verifier) {
		p.add("$c/0") // projections leave it out, so it stays the last event
		passes(t)(p.after(v, false))
		p.both(func(s side) { s.hardDelete("$c"); s.scavenge() })
		require.EqualValues(t, 5, passes(t)(p.after(v, true)).Events)
	})
}

func TestWhatTheSourceChangesAfterARoundIsVerifiedLater(t *testing.T) {
	for name, change := range map[string]func(side){
		"event":       func(s side) { s.add("a-1/4") },
		"new stream":  func(s side) { s.add("a-3/0") },
		"truncation":  func(s side) { s.setMetadata("a-1", `{"$tb":3}`) },
		"soft delete": func(s side) { s.softDelete("a-1") },
		"hard delete": func(s side) { s.hardDelete("a-1") },
	} {
		withVerified(t, name, verify.Options{Stopped: true}, func(t *testing.T, p pair, v *verify.Verifier) {
			p.add("a-1/3")
			round := verify.Round{UpTo: p.from.end()}
			change(p.from)
			passes(t)(v.After(t.Context(), round))

			round.Last = true
			require.Contains(t, notes(passes(t)(p.verifier(verify.Options{}).After(t.Context(), round))), "streams have changed in the source")
			fails(t, behind, "the writers were not stopped")(p.verifier(verify.Options{Stopped: true}).After(t.Context(), round))
			passes(t)(p.verifier(verify.Options{Stopped: true, Select: scope.Selection{Category: "b"}}).After(t.Context(), round))

			change(p.to)
			passes(t)(p.after(v, true))
		})
	}
}

func TestALaterChangeDoesNotHideADifference(t *testing.T) {
	withVerified(t, "in an event", verify.Options{}, func(t *testing.T, p pair, v *verify.Verifier) {
		withOther(func(e *eventstore.EventData) { e.Data = nil })(p)
		round := verify.Round{UpTo: p.from.end()}
		p.from.add("a-1/5")
		fails(t, differs, "event 3 has different data")(v.After(t.Context(), round))
	})
	withVerified(t, "in events that are shown again", verify.Options{}, func(t *testing.T, p pair, v *verify.Verifier) {
		p.both(func(s side) { s.setMetadata("c-1", `{"$maxCount":1}`) })
		p.from.add("c-1/0")
		p.to.add("c-1/other")
		p.add("c-1/1")
		passes(t)(p.after(v, false))
		p.both(func(s side) { s.setMetadata("c-1", "{}") })
		fails(t, differs, "event 0 has a different ID")(p.after(v, false))
	})
}

func TestAGroupThatChangesAfterItWasCopied(t *testing.T) {
	for name, tt := range map[string]struct {
		change  func(side)
		problem string // for a copy whose consumers must have stopped
	}{
		"checkpoint": {func(s side) { s.checkpoint("a-1", "g", "1") }, ""},
		"parked":     {func(s side) { s.park("a-1", "g", "1@a-1") }, "it changed in the source during the last round"},
		"new group":  {func(s side) { s.group("a-2", "g", start) }, "it changed in the source during the last round"},
	} {
		withVerified(t, name, verify.Options{}, func(t *testing.T, p pair, v *verify.Verifier) {
			withGroups("a-1", start, start)(p)
			stopped := p.verifier(verify.Options{Stopped: true})
			v.RememberGroups(t.Context())
			stopped.RememberGroups(t.Context())
			tt.change(p.from)
			require.Contains(t, notes(passes(t)(p.after(v, true))), "groups have changed in the source")
			if tt.problem == "" {
				passes(t)(p.after(stopped, true))
			} else {
				fails(t, behind, tt.problem)(p.after(stopped, true))
			}
			v = p.verifier(verify.Options{})
			v.RememberGroups(t.Context())
			fails(t, behind, `group "g"`)(p.after(v, true))
		})
	}
}

func TestANewCheckpointDoesNotExplainALostParkedMessage(t *testing.T) {
	withVerified(t, "copy", verify.Options{}, func(t *testing.T, p pair, v *verify.Verifier) {
		withGroups("a-1", start, start)(p)
		p.from.park("a-1", "g", "0@a-1")
		v.RememberGroups(t.Context())
		p.from.checkpoint("a-1", "g", "1")
		fails(t, behind, "is missing the parked message")(p.after(v, true))
	})
}

func TestACopyReadsOnlySomeStreamsThatAreEqualInTheLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pair{newSide(t, "4.1", false), newSide(t, "4.1", false)}
		const streams = verify.SampleSize + 100
		p.both(func(s side) {
			for i := range streams {
				name, e := event(fmt.Sprint("$plain", i, "/0"))
				s.must(s.AppendOne(t.Context(), name, eventstore.Any, e))
				s.hardDelete("$gone" + name)
			}
		})
		var c traffic
		v := pair{p.from, p.to.counted(&c)}.verifier(verify.Options{})
		changes := []func(*eventstore.EventData){
			func(e *eventstore.EventData) { e.ID[0]++ },
			func(e *eventstore.EventData) { e.Type = "other" },
			func(e *eventstore.EventData) { e.JSON = false },
			func(e *eventstore.EventData) { e.Data = nil },
			func(e *eventstore.EventData) { e.Metadata = nil },
		}
		for i, change := range changes {
			p.from.add(fmt.Sprint("a-", i, "/0"))
			p.to.addChanged(fmt.Sprint("a-", i, "/0"), change)
		}
		p.add("b-1/0", "b-2/0", "b-3/0", "b-4/0", "c-1/0", "c-2/0", "c-3/0", "c-4/0")
		p.from.add("c-1/1")
		p.both(func(s side) { s.softDelete("c-1"); s.softDelete("c-2"); s.softDelete("c-3") })
		p.to.hardDelete("c-2")
		withMetadata("c-4", `{"$tb":9223372036854775807,"owner":1}`, `{"$tb":9223372036854775807}`)(p)
		p.to.hardDelete("b-1")
		p.to.softDelete("b-2")
		withMetadata("b-3", `{"owner":1}`, `{"owner":2}`)(p)
		p.from.setMetadata("b-4", `{"$maxCount":"1"}`)
		r, _ := p.after(v, true)
		require.Equal(t, len(changes)+6, r.Different+r.Behind, "%q", r.Problems)
		require.EqualValues(t, streams+2, r.Events)
		require.Less(t, c.calls.Load(), int64(streams+verify.SampleSize))
	})
}

func TestEventsThatGoBetweenTwoReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pair{newSide(t, "4.1", false), newSide(t, "23.10", false)}
		p.both(func(s side) { s.setMetadata("a-1", `{"$maxAge":3}`); s.add("a-1/0", "a-1/1") })
		p.from.during(messages.ReadStreamEventsForward, func() { time.Sleep(3 * time.Second) })
		require.Zero(t, passes(t)(p.run(verify.Options{})).Events, "they expire after the target is read")
	})
	synctest.Test(t, func(t *testing.T) {
		p := pair{newSide(t, "23.10", false), newSide(t, "23.10", false)}
		p.both(func(s side) { s.setMetadata("a-1", `{"$maxAge":3}`); s.add("a-1/0", "a-1/1", "b-1/0") })
		other := p.from.as("admin", "changeit", true)
		var reads atomic.Int64
		p.from.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.ReadAllEventsBackward && reads.Add(1) == 2 {
				time.Sleep(3 * time.Second)
				other.scavenge()
			}
			return eventstoretest.Pass
		})
		require.EqualValues(t, 3, passes(t)(p.run(verify.Options{})).Events, "a scavenge removes one before the order is compared")
	})
}

func TestAProjectionThatLagsIsAwaited(t *testing.T) {
	withVerified(t, "category", verify.Options{}, func(t *testing.T, p pair, v *verify.Verifier) {
		withGroups("$ce-a", eventstore.At(5), eventstore.At(5))(p)
		p.from.add("a-1/3")
		late := time.AfterFunc(5*time.Second, func() { p.to.add("a-9/0") })
		defer late.Stop()
		startedAt := time.Now()
		r, _ := p.after(v, true)
		require.Equal(t, []string{`stream "a-1": the target is missing events 3 to 3`}, r.Problems)
		require.WithinRange(t, time.Now(), startedAt.Add(5*time.Second), startedAt.Add(6*time.Second))
	})
}

func TestUsersWhoAreNoAdministrators(t *testing.T) {
	withVerified(t, "on the target", verify.Options{}, func(t *testing.T, p pair, _ *verify.Verifier) {
		user := pair{p.from, p.to.asUser()}
		p.both(func(s side) { s.setMetadata("a-1", `{"$tb":1}`); s.softDelete("a-2"); s.add("b-1/1") })
		r := passes(t)(user.run(verify.Options{}))
		require.EqualValues(t, 4, r.Events)
		require.Contains(t, notes(r), "not allowed to read $all on the target, so the following were not verified: the order")
		require.Contains(t, notes(r), "the default ACLs were not verified")

		v := user.verifier(verify.Options{})
		passes(t)(user.after(v, false))
		p.to.softDelete("b-1")
		fails(t, differs, `"b-1": it is soft-deleted on the target`)(user.after(v, false))
		p.from.softDelete("b-1")

		p.both(func(s side) { s.group("a-1", "g", start) })
		fails(t, verify.ErrUnreadable, "the list of groups: the user of the target is not allowed to read")(user.run(verify.Options{}))
		p.to.setMetadata("a-1", `{"$tb":1,"owner":1}`)
		fails(t, differs, `"owner"`)(user.run(verify.Options{}))
	})
	withVerified(t, "in the source", verify.Options{}, func(t *testing.T, p pair, _ *verify.Verifier) {
		user := pair{p.from.asUser(), p.to}
		_, err := user.run(verify.Options{})
		require.ErrorIs(t, err, eventstore.ErrAccessDenied)
		require.ErrorContains(t, err, "read the source")
		p.both(func(s side) {
			s.setMetadata(all, `{"$acl":{"$r":"app"}}`)
			s.setMetadata("a-1", `{"$acl":{"$r":"bank"}}`)
		})
		fails(t, verify.ErrUnreadable, `stream "a-1": the user of the source is not allowed to read`)(user.run(verify.Options{}))
		require.Contains(t, notes(passes(t)(user.after(user.verifier(verify.Options{}), true))), `is not allowed to read it (stream "a-1")`)
	})
}

func TestAReportIsBounded(t *testing.T) {
	withVerified(t, "differences first", verify.Options{}, func(t *testing.T, p pair, _ *verify.Verifier) {
		for i := range verify.MaxProblems + 5 {
			p.from.add(fmt.Sprint("c-", i, "/0"))
			p.to.add(fmt.Sprint("d-", i, "/0"))
		}
		p.both(func(s side) { s.write("z-1", "added", "1") })
		r, err := p.run(verify.Options{})
		require.ErrorIs(t, err, differs)
		require.Equal(t, []int{1, verify.MaxProblems + 5, verify.MaxProblems}, []int{r.Different, r.Behind, len(r.Problems)})
		require.Contains(t, r.Problems[0], "z-1")
		require.Contains(t, notes(r), `("d-0", "d-1", "d-2" and more)`)
	})
}

func TestProgress(t *testing.T) {
	withVerified(t, "from scratch", verify.Options{}, func(t *testing.T, p pair, _ *verify.Verifier) {
		var events, done, total atomic.Int64
		passes(t)(p.verifier(verify.Options{}).Run(t.Context(), verify.Progress{Events: &events, Done: &done, Total: &total}))
		require.EqualValues(t, 5, events.Load())
		require.Positive(t, total.Load())
		require.Equal(t, total.Load(), done.Load())
	})
}

func TestALaterRoundReadsOnlyWhatIsNew(t *testing.T) {
	withPair(t, func(t *testing.T, p pair) {
		p.to = newSide(t, "23.10", false)
		events := make([]eventstore.EventData, testenv.ByLane(8000, 100_000))
		for i := range events {
			_, events[i] = event(fmt.Sprint("long/", i))
			events[i].Type = "$unindexed"
		}
		p.both(func(s side) {
			s.setMetadata("long", `{"$maxAge":3600}`)
			for batch := range slices.Chunk(events, 2000) {
				s.must(s.Append(t.Context(), "long", eventstore.Any, batch))
			}
			for i := range 50 {
				s.add(fmt.Sprint("a-", i, "/0"))
			}
		})
		var c traffic
		v := pair{p.from.counted(&c), p.to.counted(&c)}.verifier(verify.Options{})
		cost := func(last bool) (calls, bytes int64) {
			c.calls.Store(0)
			c.bytes.Store(0)
			passes(t)(p.after(v, last))
			return c.calls.Load(), c.bytes.Load()
		}
		_, whole := cost(false)
		calls, _ := cost(false)
		require.EqualValues(t, 2, calls, "an idle round")

		const groups = 5
		p.both(func(s side) {
			s.add("long/last")
			for i := range groups {
				s.group(all, fmt.Sprint(i), eventstore.End)
			}
			s.group(all, "unused", start)
		})
		calls, bytes := cost(true)
		require.Less(t, calls, int64(40+4*groups))
		require.Less(t, bytes, whole/25)
	})
}
