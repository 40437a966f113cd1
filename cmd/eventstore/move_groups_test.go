package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/groupconfig"
	"github.com/goeventstore/eventstore/persistent"
)

// The sample has a parked link into $ce-account, handled deletes, and a group on $all that continues on a second line.
func TestImportOfTheSampleWithParkedLinks(t *testing.T) {
	t.Parallel()
	to := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.Projections())
	code, _, stderr := runWith(t, "", "import", "../../testdata/formats/00ca69d/export/export.jsonl.gz", "--connect="+to.GRPCURL())
	require.Zero(t, code, stderr)
	c := to.Client(t)
	link, err := c.LastEvent(t.Context(), admin.ParkedStream("$ce-account", "mail"))
	require.NoError(t, err)
	require.Equal(t, "0@account-1", string(link.Event.Data))
	for stream, name := range map[string]string{"$ce-account": "mail", eventstore.AllStreams: "audit"} {
		g, err := groupconfig.Find(t.Context(), c, stream, name)
		require.NoError(t, err)
		next, err := c.ReadPage(t.Context(), stream, g.From, 1)
		require.NoError(t, err)
		require.Equal(t, "account-2", next.Events[0].Event.Stream, stream)
	}
}

// This sample has a line of each kind except more.
func TestImportOfTheSampleWithSettings(t *testing.T) {
	t.Parallel()
	to := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.Projections())
	code, _, stderr := runWith(t, "", "import", "../../testdata/formats/c3d9a2b7/export/export.jsonl", "--connect="+to.GRPCURL())
	require.Zero(t, code, stderr)
	require.Contains(t, stderr, "$settings")
	c := to.Client(t)
	_, err := c.LastEvent(t.Context(), "account-gone")
	require.ErrorIs(t, err, eventstore.ErrStreamDeleted)
	parked, err := to.Admin(t).Parked(t.Context(), "$ce-account", "mail", 10)
	require.NoError(t, err)
	require.Len(t, parked, 1)
	require.Equal(t, "odd", parked[0].Reason)
	for stream, name := range map[string]string{"$ce-account": "mail", eventstore.AllStreams: "audit"} {
		g, err := groupconfig.Find(t.Context(), c, stream, name)
		require.NoError(t, err)
		next, err := c.ReadPage(t.Context(), stream, g.From, 1)
		require.NoError(t, err)
		require.Equal(t, "paid", next.Events[0].Event.Type, stream)
	}
}

func TestTheDryRunAsksTheTargetForItsProjections(t *testing.T) {
	t.Parallel()
	from := eventstoretest.Run(t, eventstoretest.ForceEmbedded(), eventstoretest.Projections())
	settings := persistent.DefaultSettings()
	settings.From = eventstore.At(1)
	require.NoError(t, persistent.Create(t.Context(), from.Client(t), "$ce-account", "mail", settings))
	dryRun := func(opts ...eventstoretest.Option) (int, string) {
		to := eventstoretest.Run(t, append(opts, eventstoretest.ForceEmbedded())...)
		code, _, stderr := runWith(t, "", "copy", "--all", "--dry-run", "--connect="+from.URL(), "--to="+to.GRPCURL())
		return code, stderr
	}
	code, stderr := dryRun()
	require.Equal(t, exitFailed, code)
	require.Contains(t, stderr, "$by_category is not running on the target")
	code, stderr = dryRun(eventstoretest.Projections())
	require.Zero(t, code, stderr)
	require.NotContains(t, stderr, "projection")

	to := eventstoretest.Run(t, eventstoretest.ForceEmbedded())
	overTCP := []string{"copy", "--all", "--dry-run", "--connect=" + from.URL(), "--to=" + to.URL()}
	code, _, stderr = runWith(t, "", overTCP...)
	require.Equal(t, exitFailed, code, "an empty server does not tell over TCP")
	require.Contains(t, stderr, "the copy fails unless projection $by_category is running")
	require.NoError(t, persistent.Delete(t.Context(), from.Client(t), "$ce-account", "mail"))
	settings.From = eventstore.Start
	require.NoError(t, persistent.Create(t.Context(), from.Client(t), "$ce-account", "mail", settings))
	code, _, stderr = runWith(t, "", overTCP...)
	require.Zero(t, code, "a group at the start needs no links: %s", stderr)
}
