package transfer_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/move/transfer"
	"github.com/goeventstore/eventstore/messages"
)

func requireOutOfOrder(t *testing.T, j transfer.Job, want error, says string) {
	t.Helper()
	r, err := transfer.Run(t.Context(), j)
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
		from.add("a-1", "b-1", "a-1", "c-1")
		copyOnly(t, to, from, "a-1")
		before := to.position()
		for _, dryRun := range []bool{true, false} {
			j := job(to, from)
			j.DryRun = dryRun
			requireOutOfOrder(t, j, streamcopy.ErrRefused, `the target has "1@a-1" but is missing "0@b-1", which comes before it`)
		}
		require.Equal(t, before, to.position())

		copyOnly(t, to, from, "b-1")
		requireOutOfOrder(t, job(to, from), streamcopy.ErrRefused, `the target has "1@a-1" before "0@b-1"`)

		from.add("b-1", "a-1")
		for _, change := range []func(*transfer.Job){func(j *transfer.Job) { j.AcceptOrder = true }, func(j *transfer.Job) { j.InUse = true }} {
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
		from.add("a-1")
		run(t, job(to, from))
		from.add("a-1", "b-1")
		j := job(to, from)
		j.OnPlan = func(streamcopy.Report) { copyOnly(t, to, from, "b-1") }
		requireOutOfOrder(t, j, streamcopy.ErrIncomplete, `the target has "0@b-1" before "1@a-1"`)
	})
}

func TestHiddenEventsAreNotOutOfOrder(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.setMetadata("hot-1", `{"$maxCount":7}`)
		for round := range 8 {
			from.add("hot-1", "a-1", "hot-1", "b-1", "c-1", "hot-1", "a-1")
			switch round {
			case 1:
				from.setMetadata("a-1", `{"$tb":3}`)
			case 2:
				from.must(from.Delete(t.Context(), "b-1", eventstore.Any))
			case 4:
				from.scavengeNow()
			case 6:
				to.scavengeNow()
			}
			j := job(to, from)
			j.OnPlan = func(streamcopy.Report) { from.add("hot-1", "hot-1") }
			require.Empty(t, run(t, j).Notes, round)
			from.add("hot-1")
		}
	})
}

func (s side) scavengeNow() {
	s.t.Helper()
	_, err := s.server.Client(s.t).Scavenge(s.t.Context())
	require.NoError(s.t, err)
}

// $all shows the event of a-X as the rest of an append to a-1, which a cluster has cut and the client has sent again.
func TestAnEventThatTheTargetHasTwiceInAllCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := plainSide(t, "4.1"), plainSide(t, "4.1")
		from.add("a-1", "a-1", "b-1")
		first, err := from.ReadEvent(t.Context(), "a-1", eventstore.Start)
		require.NoError(t, err)
		to.server.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
			if f.Command != messages.ReadAllEventsForwardCompleted {
				return eventstoretest.Pass
			}
			return eventstoretest.Replace(f.Command, bytes.ReplaceAll(f.Body, []byte("a-X"), []byte("a-1")))
		})
		j, e := job(to, from), first.Event
		j.OnPlan = func(streamcopy.Report) {
			to.must(to.AppendOne(t.Context(), "a-X", eventstore.NoStream, eventstore.EventData{ID: e.ID, Type: e.Type, JSON: true, Data: e.Data}))
		}
		run(t, j)
		require.Equal(t, []string{"0@a-1", "0@a-1", "1@a-1", "0@b-1"}, to.sequence())
		require.Zero(t, run(t, job(to, from)).Events)
	})
}
