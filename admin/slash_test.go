package admin_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
)

func TestNamesWithASlash(t *testing.T) {
	srv, err := server.Start(server.Config{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Close()) })
	a, ctx := as(t, srv.HTTPURL(), "admin", "changeit"), t.Context()
	require.NoError(t, a.CreateUser(ctx, admin.NewUser{Login: "sales/ada", Password: "x"}))
	user, err := a.User(ctx, "sales/ada")
	require.NoError(t, err)
	require.Equal(t, "sales/ada", user.Login)
	require.NoError(t, a.DisableUser(ctx, "sales/ada"))
	require.NoError(t, a.DeleteUser(ctx, "sales/ada"))

	c, err := eventstore.Connect(ctx, srv.AdminURL())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	require.NoError(t, persistent.Create(ctx, c, "orders/2026", "a/b", persistent.DefaultSettings()))
	groups, err := a.GroupsOf(ctx, "orders/2026")
	require.NoError(t, err)
	require.Len(t, groups, 1)
	parked, err := a.Parked(ctx, "orders/2026", "a/b", 10)
	require.NoError(t, err)
	require.Empty(t, parked)
	require.NoError(t, a.ReplayParked(ctx, "orders/2026", "a/b"))
}

// A real server has no path for a name with a slash. It replies with 404, which must not look like an empty result.
func TestNamesWithASlashOnARealServer(t *testing.T) {
	a := canned(t, func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.RequestURI, "%2F") {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		_, _ = w.Write([]byte(`[{"eventStreamId":"orders","groupName":"g"},{"eventStreamId":"orders/2026","groupName":"g"}]`))
	})
	groups, err := a.GroupsOf(t.Context(), "orders/2026")
	require.NoError(t, err)
	require.Len(t, groups, 1)
	_, err = a.Parked(t.Context(), "orders/2026", "g", 10)
	require.ErrorIs(t, err, admin.ErrNotFound)
	require.ErrorContains(t, err, "names with a slash")
	_, err = a.ParkedCount(t.Context(), "orders/2026", "g")
	require.ErrorContains(t, err, "names with a slash")
}

func TestA404NamesCharactersThatAServerMisreads(t *testing.T) {
	a := canned(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNotFound) })
	for _, login := range []string{`sales\ada`, "ada?", "ada#1"} {
		require.ErrorContains(t, a.DisableUser(t.Context(), login), "names with a backslash, ? or #")
	}
	require.NotContains(t, a.DisableUser(t.Context(), "ada%5C").Error(), "names with")
	_, err := a.ProjectionState(t.Context(), "p", "a/b")
	require.NotContains(t, err.Error(), "names with", "a query may have each character")
}
