package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/backlog"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// A listener that continues a sample replaces its report, so these tests read the report as a monitor does. In both samples, eight
// orders and a refund follow it. TestCommandLines in tests/compat checks the verdicts of "eventstore status".

func TestTheReportOfAListenerWithPick(t *testing.T) {
	t.Parallel()
	report, waiting := lastReport(t, "5b6692f7/sqlmodels/reports-pick")
	require.True(t, report.Picks)
	require.True(t, report.ReportsLeftOut)
	require.Equal(t, checkpoints.CaughtUp, report.State)
	require.EqualValues(t, 9, waiting, "only the listener knows that it leaves out the refund")
}

func TestTheReportOfAListenerWithALargeFilter(t *testing.T) {
	t.Parallel()
	report, waiting := lastReport(t, "5b6692f7/sqlmodels/reports-large-filter")
	require.False(t, report.Picks)
	require.NotNil(t, report.Filter)
	require.Len(t, report.Filter.Categories, 102)
	require.EqualValues(t, 8, waiting)
}

// The verdict of a monitor depends on these texts in the reports of 5b6692f7, so they cannot be reworded.
func TestTheStoredProblemsOfAListener(t *testing.T) {
	known := []string{checkpoints.EventsHeld, checkpoints.HandlerHangs, checkpoints.StoreHangs}
	require.Equal(t, []string{"events are held", "the handler hangs", "the store hangs"}, known)

	harmless := []string{checkpoints.WaitsForLease, checkpoints.StreamEmpty}
	require.Equal(t, []string{"the listener waits for the lease", "the stream has no events"}, harmless)
}

// lastReport returns the last report in a sample, and how many events wait according to it.
func lastReport(t *testing.T, sample string) (report *checkpoints.Listener, waiting int64) {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, samples.Unpack(filepath.Join(root, sample, "eventstore.db.gz"), dir))
	srv, err := server.Start(server.Config{DB: dir, HTTP: server.Off})
	require.NoError(t, err)
	defer func() { require.NoError(t, srv.Close()) }()
	client, err := eventstore.Connect(t.Context(), srv.AdminURL())
	require.NoError(t, err)
	defer func() { require.NoError(t, client.Close()) }()

	last, err := client.LastEvent(t.Context(), checkpoints.ReportPrefix+"orders")
	require.NoError(t, err)
	var record checkpoints.Record
	require.NoError(t, last.Event.Decode(&record))
	require.NotNil(t, record.Listener)
	counted, err := backlog.Count(t.Context(), client, record.Listener.Waiting(record.Position()))
	require.NoError(t, err)
	return record.Listener, counted.Events
}
