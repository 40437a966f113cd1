package page

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// get returns the reply of a route that must not fail.
func get[T any](v *visitor, route string, params ...string) (result T) {
	v.t.Helper()
	body := v.send("GET "+route, params...).Body.Bytes()
	require.NotContains(v.t, string(body), `"problem":`)
	require.NoError(v.t, json.Unmarshal(body, &result))
	return result
}

// writeLater appends an event that is newer than all others, and returns its time.
func (v *visitor) writeLater(stream string) string {
	v.t.Helper()
	time.Sleep(2 * time.Millisecond) // the clock of the server must advance
	v.write(stream, plain(1)...)
	return v.call("GET events", "stream", stream).Events[0].Created.Format(time.RFC3339Nano)
}

func TestFindATime(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		const name = "a/ü?%#"
		first := v.writeLater(name)
		v.write(name, plain(4)...)
		before := v.call("GET events", "stream", "$all").Events[0].At
		sixth := v.writeLater(name)
		require.Equal(t, timeSearch{At: "4"}, get[timeSearch](v, "time", "stream", name, "time", sixth))
		require.Equal(t, timeSearch{At: "5"}, get[timeSearch](v, "time", "stream", name, "time", "2200-01-01T00:00:00+05:30"))
		require.Zero(t, get[timeSearch](v, "time", "stream", name, "time", first))
		require.Equal(t, timeSearch{At: before}, get[timeSearch](v, "time", "stream", "$all", "time", sixth))
		require.Equal(t, "missing", v.call("GET time", "stream", "never", "time", first).Problem)
		require.Contains(t, v.call("GET time", "stream", name, "time", "noon").Message, `got "noon"`)
	})
}

func TestFindATimeInAnIndex(t *testing.T) {
	v := signedIn(t, server.Dialect261(), true)
	v.write("a-1", plain(2)...)
	v.write("b-1", plain(1)...)
	at := get[timeSearch](v, "time", "stream", "$idx-ce-a", "time", v.writeLater("a-1")).At // an event of another category
	require.Equal(t, []int64{1, 0}, numbers(v.call("GET events", "stream", "$idx-ce-a", "from", "at "+at).Events))
	require.Equal(t, []int64{2}, numbers(v.call("GET events", "stream", "$idx-ce-a", "from", "after "+at, "forward", "1").Events))
}

func TestOldThingsAreFoundWithBoundedRequests(t *testing.T) {
	v := signedIn(t, server.Dialect{}, false)
	v.write("old/ü", plain(1)[0].WithMetadata(map[string]string{"$correlationId": "x"}))
	old := v.call("GET events", "stream", "$all").Events[0]
	later := v.writeLater("long")
	v.write("long", plain(maxSearched)...)

	require.NotContains(t, v.call("GET streams").Streams, old.eventRef)
	require.Equal(t, shownStream{eventRef: old.eventRef, Type: "t", Created: old.Created}, get[shownStream](v, "stream", "name", "old/ü"))

	search := get[timeSearch](v, "time", "stream", "$all", "time", later)
	require.Empty(t, search.At)
	require.True(t, search.Reached.After(old.Created))
	require.Equal(t, timeSearch{At: old.At}, get[timeSearch](v, "time", "stream", "$all", "time", later, "from", search.Next))

	page := v.call("GET events", "stream", "$all", "correlation", "x")
	require.Empty(t, page.Events)
	require.Equal(t, maxSearched, page.Searched)
	require.True(t, page.Reached.After(old.Created))
	require.Equal(t, []shownEvent{old}, v.call("GET events", "stream", "$all", "correlation", "x", "from", page.Next).Events)
}

func TestFindAStreamWithoutEvents(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		v.write("gone", plain(1)...)
		_, err := v.client.HardDelete(t.Context(), "gone", eventstore.Any)
		require.NoError(t, err)
		v.write("emptied", plain(2)...)
		require.NoError(t, v.client.TruncateBefore(t.Context(), "emptied", 2))
		require.Equal(t, "deleted", v.call("GET stream", "name", "gone").Problem)
		require.Equal(t, "missing", v.call("GET stream", "name", "never").Problem)
		found := get[shownStream](v, "stream", "name", "emptied")
		require.Equal(t, "emptied", found.Stream)
		require.Empty(t, found.Type)
	})
}

func TestMetadataOfAStream(t *testing.T) {
	overBoth(t, func(t *testing.T, v *visitor) {
		const name = "a/ü?%#"
		require.EqualValues(t, -1, get[shownMetadata](v, "metadata", "stream", name).Version)
		for i, c := range []struct {
			data string
			want shownMetadata
		}{
			{`{"$maxCount":3,"$maxAge":60,"$tb":2,"$acl":{"$w":"ada"}}`, shownMetadata{MaxCount: 3, MaxAge: 60, TruncateBefore: 2, HasACL: true}},
			{`{"$maxCount":"three"}`, shownMetadata{Invalid: true}},
		} {
			_, err := v.client.SetRawMetadata(t.Context(), name, eventstore.Any, []byte(c.data))
			require.NoError(t, err)
			c.want.Version, c.want.Data = int64(i), newPreview([]byte(c.data))
			require.Equal(t, c.want, get[shownMetadata](v, "metadata", "stream", name))
		}
	})
}
