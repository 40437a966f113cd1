package streamcopy_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/messages"
)

func requireOutOfOrder(t *testing.T, j copyJob, want error, says string) {
	t.Helper()
	r, err := runJob(t.Context(), j)
	require.ErrorIs(t, err, want)
	require.ErrorIs(t, errors.Join(r.Errors...), streamcopy.ErrOrder)
	require.ErrorContains(t, errors.Join(r.Errors...), says)
}

// copyOnly copies one stream.
func copyOnly(t *testing.T, to, from side, stream string) {
	t.Helper()
	j := job(to, from)
	j.Select.Streams = []string{stream}
	run(t, j)
}

func TestARunFindsAnotherOrderBeforeItWrites(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "b-1", "a-1", "c-1")
		copyOnly(t, to, from, "a-1")
		before := to.Position()
		for _, dryRun := range []bool{true, false} {
			j := job(to, from)
			j.DryRun = dryRun
			requireOutOfOrder(t, j, streamcopy.ErrRefused, `the target has "1@a-1" but is missing "0@b-1", which comes before it`)
		}
		require.Equal(t, before, to.Position())

		copyOnly(t, to, from, "b-1")
		requireOutOfOrder(t, job(to, from), streamcopy.ErrRefused, `the target has "1@a-1" before "0@b-1"`)

		from.Add("b-1", "a-1")
		for _, change := range []func(*copyJob){func(j *copyJob) { j.AcceptOrder = true }, func(j *copyJob) { j.InUse = true }} {
			j := job(to, from)
			change(&j)
			require.Equal(t, []string{`the target has some events in a different order than the source ("a-1")`}, run(t, j).Notes)
		}
		require.Equal(t, []string{"0@a-1", "1@a-1", "0@b-1", "0@c-1", "1@b-1", "2@a-1"}, to.sequence())

		j := job(to, from)
		j.Unordered = true
		require.Empty(t, run(t, j).Notes)
	})
}

func TestARunFindsAnotherOrderAfterItHasWritten(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1")
		run(t, job(to, from))
		from.Add("a-1", "b-1")
		j := job(to, from)
		j.OnPlan = func(streamcopy.Report) { copyOnly(t, to, from, "b-1") }
		requireOutOfOrder(t, j, streamcopy.ErrIncomplete, `the target has "0@b-1" before "1@a-1"`)
	})
}

func TestHiddenEventsAreNotOutOfOrder(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.PutMetadata("hot-1", `{"$maxCount":7}`)
		for round := range 8 {
			from.Add("hot-1", "a-1", "hot-1", "b-1", "c-1", "hot-1", "a-1")
			switch round {
			case 1:
				from.PutMetadata("a-1", `{"$tb":3}`)
			case 2:
				from.Must(from.Delete(t.Context(), "b-1", eventstore.Any))
			case 4:
				from.ScavengeNow()
			case 6:
				to.ScavengeNow()
			}
			j := job(to, from)
			j.OnPlan = func(streamcopy.Report) { from.Add("hot-1", "hot-1") }
			require.Empty(t, run(t, j).Notes, round)
			from.Add("hot-1")
		}
	})
}

// $all shows the event of a-X as the rest of an append to a-1, which a cluster has cut and the client has sent again.
func TestAnEventThatTheTargetHasTwiceInAllCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "4.1"), plainSide(t, "4.1")
		from.Add("a-1", "a-1", "b-1")
		first, err := from.ReadEvent(t.Context(), "a-1", eventstore.Start)
		require.NoError(t, err)
		to.Server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadAllEventsForwardCompleted {
				return eventstoretest.Pass
			}
			return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("a-X"), []byte("a-1")))
		})
		j, e := job(to, from), first.Event
		j.OnPlan = func(streamcopy.Report) {
			to.Must(to.AppendOne(t.Context(), "a-X", eventstore.NoStream, eventstore.EventData{ID: e.ID, Type: e.Type, JSON: true, Data: e.Data}))
		}
		run(t, j)
		require.Equal(t, []string{"0@a-1", "0@a-1", "1@a-1", "0@b-1"}, to.sequence())
		require.Zero(t, run(t, job(to, from)).Events)
	})
}
