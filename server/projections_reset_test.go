package server

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
)

func (n *node) command(tb testing.TB, projection, command, login string) int {
	tb.Helper()
	return n.asked(tb, http.MethodPost, "/projection/"+projection+"/command/"+command, "", login).status
}

func TestAResetReplacesTheLinks(t *testing.T) {
	n := runProjected(t)
	p := n.peer(t)
	visible := func(stream string) []int64 {
		require.NoError(t, n.WaitForProjections(t.Context()))
		return p.page(messages.StreamRead{Stream: stream, Count: 99}).numbers
	}
	p.appended("a-1", -1, "ab")
	require.Equal(t, []int64{0, 1}, visible("$ce-a"))
	require.Equal(t, http.StatusUnauthorized, n.command(t, "$by_category", "reset", "ops"))
	require.Equal(t, http.StatusNotFound, n.command(t, "none", "reset", "admin"))
	require.Equal(t, http.StatusOK, n.command(t, "$by_category", "reset", "admin"))
	require.Equal(t, []int64{2, 3}, visible("$ce-a"))
	require.Contains(t, n.indexes(t)["$ce-a"][2].metadata, `{"$v":"2:2:2:3"`)
	require.Equal(t, []int64{0}, visible("$streams"), "the other projections stay as they are")
	resets, err := n.core.Store.Head("$projections-$by_category-resets", n.core.Store.Tip().Commit)
	require.NoError(t, err)
	require.Zero(t, resets.Last, "the name of this stream is a stored format")

	p.admin("$ce-a", event("foreign", "{}", ""))
	p.appended("a-1", 1, "c")
	require.Equal(t, []int64{2, 3, 4, 5}, visible("$ce-a"), "only a reset truncates")

	require.Equal(t, http.StatusOK, n.command(t, "$by_category", "disable", "admin"))
	require.Equal(t, http.StatusOK, n.command(t, "$by_category", "reset", "admin"))
	require.Equal(t, []int64{2, 3, 4, 5}, visible("$ce-a"), "it stays stopped")
	require.Equal(t, http.StatusOK, n.command(t, "$by_category", "enable", "admin"))
	require.Equal(t, []int64{6, 7, 8}, visible("$ce-a"))
}

func TestAResetAtAFollowerSurvivesAnElection(t *testing.T) {
	runClusterOf(t, 3, Config{Projections: true}, func(t *testing.T, c *testCluster) {
		old, others := c.roles()
		c.to(old).appended("a-1", -1, "abc")
		time.Sleep(2 * time.Second)
		require.Equal(t, http.StatusOK, c.running(others[0]).command(t, "$streams", "reset", "admin"))
		time.Sleep(time.Second)
		require.NoError(t, c.Elect(t.Context(), others[1]))
		c.to(others[1]).appended("a-2", -1, "d")
		require.Equal(t, []string{"0@a-1", "1@a-1", "2@a-1", "0@a-2"}, c.running(old).linksIn(t, "$ce-a"))
		require.Equal(t, []int64{1, 2}, c.to(old).local("$streams"))
	})
}
