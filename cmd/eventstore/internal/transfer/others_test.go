package transfer_test

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/cmd/eventstore/internal/transfer"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/app/streamcopy/scope"
	"github.com/goeventstore/eventstore/internal/testkit/copytest"
	"github.com/goeventstore/eventstore/server"
)

// importJob exports the source to a slice, and returns the job that imports it.
func importJob(t *testing.T, to, from side) transfer.Job {
	t.Helper()
	j := job(to, from)
	j.From = exported(t, from).source()
	return j
}

func TestEachStreamIsCopiedRebuiltOrNamed(t *testing.T) {
	eachMove(t, func(t *testing.T, to, from side, move func() streamcopy.Report) {
		names := []string{"a-1", "$keys-1", "$of-a-future-server", "$stats-127.0.0.1:2113", "$scavenges-1", "$policies"}
		for i := range 5 {
			names = append(names, fmt.Sprint("$connectors/", i))
			from.AddUser(fmt.Sprint("üser", i))
			from.Put(fmt.Sprint("$projections-report", i), "$ProjectionUpdated", `{}`)
		}
		from.Add(names...)
		from.PutMetadata(eventstore.AllStreams, `{"$acl":{"$r":"app"}}`)
		from.define("$by_category", "last\r\n_", true)
		said := notes(move())
		for _, name := range names {
			copied, err := to.StreamExists(t.Context(), name)
			require.NoError(t, err)
			require.Equal(t, scope.KindOf(name).Treatment == scope.Copied, copied, name)
			if scope.KindOf(name).Treatment == scope.LeftBehind {
				require.Contains(t, said, fmt.Sprintf("%q", name))
			}
		}
		for _, want := range []string{
			`"üser0", "üser1", "üser2", "üser3", "üser4")`, `"report0", "report1", "report2", "report3", "report4")`, `the ACL of $all is not copied`,
			`they are not known system streams ("$keys-1", "$of-a-future-server")`, `the rule of $by_category is not copied`, `("last _")`,
		} {
			require.Contains(t, said, want)
		}
		require.NotContains(t, said, "$stats")
	})
}

func TestAnImportWithoutSuchLinesRemindsOfUsersAndDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, from := newSide(t, "4.1"), sideWith(t, server.Config{})
		from.Add("a-1")
		require.Contains(t, notes(run(t, importJob(t, to, from))), "does not list users or default ACLs")
	})
}

func sideWith(t *testing.T, config server.Config) side {
	t.Helper()
	return side{copytest.Start(t, config)}
}

func TestSystemProjectionsThatOnlyOneSideRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		with, without := newSide(t, "23.10"), sideWith(t, server.Config{})
		with.Add("a-1")
		synctest.Wait()
		j := job(without, with)
		j.DryRun = true
		require.Regexp(t, `does not report whether these system projections are running.*"\$by_category", "\$by_event_type"`, notes(run(t, j)))
		j = job(without, with)
		j.ToHTTP = without.Server.Admin(t)
		require.Regexp(t, `run only in the source.*"\$by_category", "\$by_event_type"`, notes(run(t, j)))

		without.Add("salary-1")
		without.PutMetadata("salary-1", `{"$acl":{"$r":"hr"}}`)
		requireRejected(t, with, func() transfer.Job { return job(with, without) }, `through the streams of $by_category`)
	})
}

func TestAnExcludedNameThatMatchesNothingIsNamed(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "b-1", "c-1")
		for _, j := range []transfer.Job{job(to, from), importJob(t, to, from)} {
			j.Select.Exclude = []string{"b-*", "c", "c-1", "d-*", eventstore.AllStreams}
			require.Contains(t, notes(run(t, j)), `excluded names ("c", "d-*")`)
		}
	})
}

func TestDeletesKeepTheirPosition(t *testing.T) {
	eachMove(t, func(t *testing.T, to, from side, move func() streamcopy.Report) {
		from.Add("soft-1", "hard-1", "a-1")
		from.Must(from.Delete(t.Context(), "soft-1", eventstore.Any))
		from.Add("a-1")
		from.Must(from.HardDelete(t.Context(), "hard-1", eventstore.Any))
		from.Add("a-1")
		move()
		var order []string
		for r, err := range to.ReadAll(t.Context(), eventstore.Start, eventstore.RawLinks(), eventstore.StreamPrefix("a-", "hard-", "$$soft-")) {
			require.NoError(t, err)
			order = append(order, r.Event.Stream)
		}
		require.Equal(t, []string{"$$soft-1", "a-1", "$$soft-1", "a-1", "hard-1", "a-1"}, order, "the first one hides the filler")
	})
}
