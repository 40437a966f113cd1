package streamcopy_test

import (
	"errors"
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
