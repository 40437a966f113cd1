package streamcopy_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/typed"
)

func TestARepeatedCopyOfACategoryHidesAnErasedKey(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		move := func() []string {
			j := job(to, from)
			j.Select.Category, j.InUse = "person", true
			r := run(t, j)
			require.Equal(t, from.Shown("person-7"), to.Shown("person-7"))
			return r.Notes
		}
		keys := typed.StreamKeys(from.Client, "person")
		_, err := keys.Key(t.Context(), "7")
		require.NoError(t, err)
		require.Empty(t, move())
		require.NoError(t, keys.Erase(t.Context(), "7"))
		require.Contains(t, move()[0], "scavenge the target too")
	})
}

func TestARepeatedRunReplacesTheMetadataThatItHasWritten(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1")
		for _, metadata := range []string{`{"$acl":{"$r":"bank"}}`, `{"$maxCount":1}`, `{}`} {
			run(t, job(to, from))
			from.PutMetadata("a-1", metadata)
		}
		run(t, job(to, from))
		require.Equal(t, from.Shown("a-1"), to.Shown("a-1"))
	})
}

func TestAStreamThatTheUserMayNotReadDoesNotStopACategory(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		require.NoError(t, from.Server.Admin(t).CreateUser(t.Context(), admin.NewUser{Login: "app", FullName: "App", Password: "secret"}))
		from.PutMetadata(eventstore.AllStreams, `{"$acl":{"$r":"app"}}`)
		from.PutMetadata("a-1", `{"$acl":{"$r":"bank"},"$maxAge":60}`)
		from.Add("a-1", "a-2")
		j := job(to, from)
		j.From = streamcopy.Server{Client: from.Client, Calls: eventstore.As("app", "secret")}
		j.Select.Category, j.InUse = "a", true
		r, err := runJob(t.Context(), j)
		require.ErrorIs(t, err, streamcopy.ErrIncomplete)
		require.ErrorIs(t, errors.Join(r.Errors...), eventstore.ErrAccessDenied)
		require.Equal(t, from.Shown("a-2"), to.Shown("a-2"))
	})
}

func TestALongFirstRoundHasNotCaughtUp(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		j, stop := job(to, from), make(chan struct{})
		var rounds []bool
		j.Stop = stop
		j.OnPlan = func(streamcopy.Report) { time.Sleep(time.Minute) }
		j.OnRound = func(caughtUp bool) {
			if rounds = append(rounds, caughtUp); caughtUp {
				close(stop)
			}
		}
		run(t, j)
		require.Equal(t, []bool{false, true}, rounds)
	})
}

func TestAServerIsRecognizedOverAnotherProtocol(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := newSide(t, "23.10"), newSide(t, "23.10")
		from.Add("a-1")
		time.Sleep(time.Second)
		run(t, job(to, from))
		require.False(t, streamcopy.Same(t.Context(), to.End(), from.End()))
		require.True(t, streamcopy.Same(t.Context(), from.overGRPC().End(), from.End()))
	})
}

// sourceWithHook calls beforeEvents once an empty target has its metadata and fillers, but no events or deletes yet.
type sourceWithHook struct {
	streamcopy.Source

	beforeEvents func()
}

func (s sourceWithHook) Events(
	ctx context.Context, p *streamcopy.Plan, f func(*streamcopy.Stream, *eventstore.Event) error,
) error {
	s.beforeEvents()
	return s.Source.Events(ctx, p, f)
}

// The copy deletes a stream that has metadata by writing metadata, which an expected version cannot guard.
func TestASoftDeleteKeepsWhatAnApplicationHasAppendedToTheTarget(t *testing.T) {
	for _, unordered := range []bool{false, true} {
		overEachProtocol(t, func(t *testing.T, protocol string) {
			to, from := plainSide(t, "23.10"), plainSide(t, "4.1")
			from.Add("a-used", "a-unused")
			used, unused := []string{"a-used", "a-used-empty"}, []string{"a-unused", "a-unused-empty"}
			for _, name := range slices.Concat(used, unused) {
				from.PutMetadata(name, `{"$maxCount":5,"$tb":9223372036854775807}`)
			}

			j := job(to.far(protocol), from)
			j.InUse = true
			j.Unordered = unordered
			source := sourceWithHook{streamcopy.FromServer(j.From), func() {
				for _, name := range used {
					to.Put(name, "new", "{}")
				}
			}}
			r, err := streamcopy.NewPlan(j.Options).Run(t.Context(), source, streamcopy.ToServer(j.To))
			require.NoError(t, err, "%v", r.Errors)

			for _, name := range used {
				page, err := to.ReadPage(t.Context(), name, eventstore.Start, 10)
				require.NoError(t, err, name)
				require.Len(t, page.Events, 1, name)
				require.Equal(t, "new", page.Events[0].Event.Type, name)
			}
			for _, name := range unused {
				require.Equal(t, from.Shown(name), to.Shown(name), name)
			}
		})
	}
}
