package page

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// viewsOf returns the parameters of the two views that show an index.
func viewsOf(index string) [][]string {
	return [][]string{{"stream", index}, {"stream", eventstore.AllStreams, "prefix", index}}
}

func signedIn(t *testing.T, dialect server.Dialect, grpc bool) *visitor {
	t.Helper()
	dialect.TLS = false
	v := newVisitor(t, server.Config{Dialect: dialect}, grpc)
	require.Empty(t, v.signIn("admin", "changeit").Problem)
	return v
}

func TestPagesOfAnIndexHaveEachEventOnce(t *testing.T) {
	for _, view := range viewsOf("$idx-ce-a") {
		v := signedIn(t, server.Dialect261(), true)
		get := func(params ...string) reply {
			page := v.call("GET events", append(params, view...)...)
			require.Empty(t, page.Message)
			return page
		}
		walk := func(from string, params ...string) (all []int64) {
			for page := (reply{eventList: eventList{Next: from}}); !page.End; {
				page = get(append(params, "from", page.Next)...)
				all = append(all, numbers(page.Events)...)
			}
			return all
		}
		var want []int64
		for i := range int64(2*pageEvents + 1) {
			want = append(want, i)
		}
		v.write("a-1", plain(len(want))...)
		v.write("b-1", plain(3)...)
		require.Equal(t, want, walk("start", "forward", "1"))
		slices.Reverse(want)
		require.Equal(t, want, walk("end"))
		require.Empty(t, get("type", "other").Events)

		release := v.server.HoldIndexes()
		v.write("a-2", plain(2)...)
		news := get("from", get().Head, "forward", "1") // as a live view asks
		require.Empty(t, news.Events)
		release()
		require.Equal(t, []int64{0, 1}, numbers(get("from", news.Next, "forward", "1").Events))
	}
}

func TestAnIndexThatTheServerDoesNotHave(t *testing.T) {
	for _, view := range viewsOf("$idx-user-none") {
		require.Equal(t, "missing", signedIn(t, server.Dialect261(), true).call("GET events", view...).Problem)
		for _, grpc := range []bool{false, true} {
			page := signedIn(t, server.Dialect2310(), grpc).call("GET events", view...)
			require.Equal(t, "failed", page.Problem)
			require.Contains(t, page.Message, "26.1")
		}
	}
}
