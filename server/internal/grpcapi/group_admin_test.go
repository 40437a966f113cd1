package grpcapi_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/server"
)

func TestAdminManagesAGroupOnAll(t *testing.T) {
	t.Parallel()
	for _, atomPub := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const all = eventstore.AllStreams
			g := startGroupTest(t, server.Config{Dialect: server.Dialect261(), EnableAtomPubOverHTTP: atomPub})
			a, err := admin.New(strings.Replace(g.url, "http://", "kurrentdb://admin:changeit@", 1)+"?tls=false", eventstore.WithDialer(g.network.Dial))
			require.NoError(t, err)
			g.ok(g.change("Create", `all{end{} filter{streams{prefixes:"s"}}}`, ""))
			last := g.add("s", 3, 1).Position
			r := g.join(groupOnAll, 3)
			ids := r.gets("0@s", "1@s", "2@s")

			groups, err := a.GroupsOf(t.Context(), all)
			require.NoError(t, err)
			require.Len(t, groups, 1)
			require.EqualValues(t, 3, groups[0].Lag())
			require.Equal(t, last, groups[0].LastKnownPosition)
			require.Equal(t, eventstore.End, groups[0].Settings.ForCreate().From)

			r.park(ids...)
			synctest.Wait()
			count, err := a.ParkedCount(t.Context(), all, "g")
			require.NoError(t, err)
			require.EqualValues(t, 3, count)
			parked, err := a.Parked(t.Context(), all, "g", 1)
			require.NoError(t, err)
			require.Equal(t, []any{"s", int64(2)}, []any{parked[0].Stream, parked[0].EventNumber})

			require.NoError(t, a.ReplayParkedUpTo(t.Context(), all, "g", 1))
			r.ack(r.gets("0@s")...)
			synctest.Wait()
			require.NoError(t, a.ReplayParked(t.Context(), all, "g"))
			r.gets("1@s", "2@s")
		})
	}
}
