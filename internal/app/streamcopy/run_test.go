package streamcopy_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

func TestTheOrderOfAllIsKept(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "b-1", "a-1", "a-1", "c-1", "b-1", "a-1")
		run(t, job(to, from))
		require.Len(t, to.Written(), 7)
		require.Equal(t, from.Written(), to.Written())
	})
}

func TestDeletedAndExpiredEventsDoNotReachTheTarget(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("old-1", "cut-1", "soft-1", "hard-1")
		from.PutMetadata("old-1", `{"$maxAge":5}`)
		time.Sleep(6 * time.Second)
		from.Add("old-1", "cut-1")
		require.NoError(t, from.TruncateBefore(t.Context(), "cut-1", 1))
		from.Must(from.Delete(t.Context(), "soft-1", eventstore.Any))
		from.Must(from.HardDelete(t.Context(), "hard-1", eventstore.Any))
		want := from.Written()[4:]
		_, err := from.Scavenge(t.Context())
		require.NoError(t, err)

		before, dry := to.Position(), job(to, from)
		dry.DryRun = true
		planned := run(t, dry)
		require.Equal(t, before, to.Position(), "a dry run stores nothing")
		require.Equal(t, []int64{4, 2, 2, 3}, []int64{int64(planned.Streams), int64(planned.Deleted), planned.Events, planned.Fillers})
		require.Contains(t, planned.Notes[0], "$maxAge")

		run(t, job(to, from))
		require.Equal(t, want, to.Written())
		for _, name := range []string{"old-1", "cut-1", "soft-1", "hard-1"} {
			require.Equal(t, from.Shown(name), to.Shown(name), name)
		}
	})
}

func TestAHardDeleteAfterACopiedSoftDeleteIsCopied(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		from.Must(from.Delete(t.Context(), "a-1", eventstore.Any))
		run(t, job(to, from))
		from.Must(from.HardDelete(t.Context(), "a-1", eventstore.Any))
		run(t, job(to, from))
		require.Equal(t, []string{"hard-deleted"}, to.Shown("a-1"))
	})
}

func TestARunThatCannotBeCompleteWritesNothing(t *testing.T) {
	for reason, prepare := range map[string]func(t *testing.T, to, from side){
		"an event differs": func(_ *testing.T, to, _ side) { to.Add("a-1") },
		"an event differs between": func(t *testing.T, to, from side) { // a delete must not remove the events of others
			to.Add("a-1")
			from.Must(from.HardDelete(t.Context(), "a-1", eventstore.Any))
		},
		"the target has additional events": func(t *testing.T, to, from side) {
			run(t, job(to, from))
			to.Add("a-1")
		},
		"would make it readable again": func(t *testing.T, to, from side) {
			run(t, job(to, from))
			to.Must(to.Delete(t.Context(), "a-1", eventstore.Any))
		},
		"event 0 is deleted": func(t *testing.T, to, from side) {
			run(t, job(to, from))
			require.NoError(t, to.TruncateBefore(t.Context(), "a-1", 1))
		},
		"the stream's metadata on the target": func(_ *testing.T, to, _ side) { to.PutMetadata("a-1", `{"$acl":{"$r":"bank"}}`) },
		"the copy would overwrite": func(t *testing.T, to, from side) {
			from.PutMetadata("a-1", `{"$acl":{"$r":"$all"}}`)
			run(t, job(to, from))
			to.PutMetadata("a-1", `{"$acl":{"$r":"bank"}}`)
		},
		"hard-deleted on the target": func(t *testing.T, to, _ side) { to.Must(to.HardDelete(t.Context(), "a-1", eventstore.Any)) },
		"are readable again": func(t *testing.T, to, from side) {
			from.PutMetadata("a-1", `{"$tb":1}`)
			run(t, job(to, from))
			from.PutMetadata("a-1", `{}`)
		},
		"cannot be compared": func(t *testing.T, to, from side) {
			to.Add("a-1")
			from.PutMetadata("a-1", `{"$tb":1}`)
			_, err := from.Scavenge(t.Context())
			require.NoError(t, err)
		},
		"1100001 bytes": func(t *testing.T, _, from side) {
			from.Must(from.AppendOne(t.Context(), "a-1", eventstore.Any, eventstore.EventData{Type: "t", Data: make([]byte, 1_100_000)}))
			from.Must(from.AppendOne(t.Context(), "fits-1", eventstore.Any, eventstore.EventData{Type: "t", Data: make([]byte, 300_000)}))
		},
	} {
		withTwo(t, func(t *testing.T, to, from side) {
			from.Add("a-1", "a-1")
			prepare(t, to, from)
			from.Add("b-1")
			before := to.Position()
			r, err := runJob(t.Context(), job(to, from))
			require.ErrorIs(t, err, streamcopy.ErrRefused, reason)
			require.Len(t, r.Errors, 1)
			require.ErrorContains(t, r.Errors[0], reason)
			require.Equal(t, before, to.Position(), reason)

			rest := job(to, from)
			rest.Select.Exclude = []string{"a-*"}
			run(t, rest)
			require.Equal(t, from.Shown("b-1"), to.Shown("b-1"))
		})
	}
}

// The target confirms an append, but stores other data.
func TestVerificationFindsAChangedEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := newSide(t, "4.1"), newSide(t, "4.1")
		from.Add("a-1")
		e, err := from.LastEvent(t.Context(), "a-1")
		require.NoError(t, err)
		j := job(to, from)
		j.OnPlan = func(streamcopy.Report) {
			to.Must(to.AppendOne(t.Context(), "a-1", eventstore.NoStream, eventstore.EventData{ID: e.Event.ID, Type: "added", JSON: true, Data: []byte("2")}))
		}
		r, err := runJob(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrIncomplete)
		require.ErrorContains(t, errors.Join(r.Errors...), "differs")
	})
}

// An append of a killed run arrives after the next run has read the target.
func TestEventsThatArriveDuringARunAreStoredOnce(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1", "a-1", "a-1", "a-1")
		first, err := from.ReadEvent(t.Context(), "a-1", eventstore.Start)
		require.NoError(t, err)
		j := job(to, from)
		j.OnPlan = func(streamcopy.Report) {
			e := first.Event
			to.Must(to.AppendOne(t.Context(), "a-1", eventstore.NoStream, eventstore.EventData{ID: e.ID, Type: e.Type, JSON: true, Data: e.Data}))
		}
		run(t, j)
		require.Equal(t, from.Written(), to.Written())
	})
}

func TestAScavengeDuringARunIsAnError(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1", "a-1")
		j := job(to, from)
		j.OnPlan = func(streamcopy.Report) {
			from.PutMetadata("a-1", `{"$tb":2}`)
			_, err := from.Scavenge(t.Context())
			require.NoError(t, err)
		}
		r, err := runJob(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrIncomplete)
		require.ErrorContains(t, errors.Join(r.Errors...), "event 0 was removed")
		run(t, job(to, from))
		require.Equal(t, from.Shown("a-1"), to.Shown("a-1"))
	})
}

// Some servers leave events of transactions out of $all.
func TestAnEventThatAllLacksIsAnError(t *testing.T) {
	for _, number := range []int64{1, 2} {
		withTwo(t, func(t *testing.T, to, from side) {
			tx, err := from.StartTransaction(t.Context(), "a-1", eventstore.NoStream)
			require.NoError(t, err)
			event := func() eventstore.EventData { return eventstore.JSONEvent("added", 1) }
			require.NoError(t, tx.Write(t.Context(), []eventstore.EventData{event(), event(), event()}))
			from.Must(tx.Commit(t.Context()))
			time.Sleep(time.Second)
			from.Add("b-1")
			from.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
				var page pb.ReadAllEventsCompleted
				if f.Command != messages.ReadAllEventsForwardCompleted || proto.Unmarshal(f.Body, &page) != nil {
					return eventstoretest.Pass
				}
				page.Events = slices.DeleteFunc(page.Events, func(e *pb.ResolvedEvent) bool { return e.GetEvent().GetEventNumber() == number })
				body, _ := proto.Marshal(&page)
				return eventstoretest.Replace(f.Command, body)
			})
			r, err := runJob(t.Context(), job(to, from))
			require.ErrorIs(t, err, streamcopy.ErrRefused)
			require.ErrorContains(t, errors.Join(r.Errors...), fmt.Sprint("event ", number, " is missing"))
		})
	}
}

func TestARunEndsWhenTheTargetDoesNotReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := newSide(t, "4.1"), newSide(t, "4.1")
		from.Add("a-1")
		var lost atomic.Int64
		to.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command == messages.WriteEvents {
				lost.Add(1)
				return eventstoretest.Drop
			}
			return eventstoretest.Pass
		})
		_, err := runJob(t.Context(), job(to, from))
		require.Error(t, err)
		require.Positive(t, lost.Load())
	})
}

func TestAStreamThatHasMovedIsNotDeleted(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		require.NoError(t, to.Server.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "app", FullName: "App", Password: "secret"}))
		from.Add("a-1", "a-2", "a-3", "a-4", "a-4")
		from.PutMetadata("a-4", `{"$tb":1}`)
		var want [][]string
		for range 2 {
			for _, user := range []eventstore.CallOption{eventstore.As("app", "secret"), nil} { // app may not read $all
				j := job(to, from)
				j.To, j.Select.Category, j.InUse = streamcopy.Server{Client: to.Client, Calls: user}, "a", true
				require.Equal(t, 4, run(t, j).Streams)
			}
			if want == nil {
				require.Equal(t, from.Shown("a-4"), to.Shown("a-4"))
				to.Add("a-3")
				want = [][]string{to.Shown("a-1"), to.Shown("a-2"), to.Shown("a-3")}
				from.Must(from.Delete(t.Context(), "a-1", eventstore.Any))
				from.Must(from.HardDelete(t.Context(), "a-2", eventstore.Any))
			}
		}
		require.Equal(t, want, [][]string{to.Shown("a-1"), to.Shown("a-2"), to.Shown("a-3")})
	})
}

func TestTheStreamsOfTheServerAreLeftOutWithANote(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		_, err := runJob(t.Context(), job(to, from))
		require.ErrorIs(t, err, streamcopy.ErrNothing)
		require.NoError(t, from.Server.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "app", FullName: "App", Password: "secret"}))
		require.NoError(t, from.SetSystemSettings(t.Context(), eventstore.SystemSettings{UserStreams: &eventstore.ACL{Read: []string{"app"}}}))
		from.Add("a-1")
		synctest.Wait()
		j := job(to, from)
		j.AcceptAccess = true
		r := run(t, j)
		require.Equal(t, 1, r.Streams)
		require.Contains(t, notes(r), "server's default ACLs are not copied")
		require.Contains(t, notes(r), `users are not copied; create them on the target ("app")`)
	})
}
