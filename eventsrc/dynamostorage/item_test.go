package dynamostorage_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/dynamostorage"
)

// Items that earlier versions have stored. These strings never change.
func TestItemsOfEarlierVersions(t *testing.T) {
	s := start(t)
	for _, item := range []string{
		`{"streamName":{"S":"account-7"},"firstEvent":{"N":"0"},"created":{"S":"2026-12-23T19:00:00.1234567Z"},"edits":{"N":"1"},"events":{"L":[
			{"M":{"id":{"B":"EREREREREREREREREREREQ=="}}},
			{"M":{"id":{"B":"IiIiIiIiIiIiIiIiIiIiIg=="},"type":{"S":"money-deposited"},"json":{"BOOL":true},"data":{"B":"eyJDZW50cyI6Mn0="}}}]}}`,
		`{"streamName":{"S":"account-7"},"firstEvent":{"N":"2"},"created":{"S":"2026-12-23T19:00:01Z"},"edits":{"N":"0"},"events":{"L":[
			{"M":{"id":{"B":"MzMzMzMzMzMzMzMzMzMzMw=="},"type":{"S":"photo"},"data":{"B":"AP8="},"metadata":{"B":"eyJieSI6IkV2ZSJ9"}}}]}}`,
		`{"streamName":{"S":"account_Account_snapshot-7"},"firstEvent":{"N":"4"},"created":{"S":"2026-12-23T19:00:02Z"},"edits":{"N":"0"},"events":{"L":[
			{"M":{"id":{"B":"RERERERERERERERERERERA=="},"type":{"S":"snapshot"},"json":{"BOOL":true},"data":{"B":"` +
			`eyJzZXF1ZW5jZSI6MSwiZXZlbnQiOiIyMjIyMjIyMi0yMjIyLTIyMjItMjIyMi0yMjIyMjIyMjIyMjIiLCJ0aW1lIjoiMjAyNi0xMi0yM1QxOTowMDowMFoiLCJ2` +
			`ZXJzaW9uIjoiMy4wM2NkOWQ4MyIsInZhbHVlcyI6eyIiOnsidmFsdWUiOnsiQ2VudHMiOjEwMH0sInNlcXVlbmNlIjoxLCJ0aW1lIjoiMjAyNi0xMi0yM1QxOTowMDowMFoifX19"}}}]}}`,
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url, strings.NewReader(`{"TableName":"`+s.table+`","Item":`+item+`}`))
		require.NoError(t, err)
		r.Header = http.Header{
			"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"DynamoDB_20120810.PutItem"}, "X-Amz-Date": {"20261223T190000Z"},
			"Authorization": {"AWS4-HMAC-SHA256 Credential=test/20261223/eu-central-1/dynamodb/aws4_request, SignedHeaders=host, Signature=0"},
		}
		transport := &http.Transport{DisableKeepAlives: true}
		reply, err := (&http.Client{Transport: transport}).Do(r)
		require.NoError(t, err)
		text, err := io.ReadAll(reply.Body)
		require.NoError(t, err)
		require.NoError(t, reply.Body.Close())
		require.Equal(t, http.StatusOK, reply.StatusCode, "%s", text)
	}
	storage := s.open(t)
	id := func(digit string) uuid.UUID { return uuid.MustParse(strings.Repeat(digit, 32)) }
	created := time.Date(2026, 12, 23, 19, 0, 0, 123456700, time.UTC)
	require.Equal(t, []*eventstore.Event{
		{Stream: "account-7", Number: 1, ID: id("2"), Type: "money-deposited", JSON: true, Data: []byte(`{"Cents":2}`), Created: created},
		{Stream: "account-7", Number: 2, ID: id("3"), Type: "photo", Data: []byte{0, 255}, Metadata: []byte(`{"by":"Eve"}`), Created: time.Date(2026, 12, 23, 19, 0, 1, 0, time.UTC)},
	}, read(t, storage, "account-7"))
	for snapshot, err := range storage.Snapshots(t.Context(), "account_Account_snapshot-7") {
		require.NoError(t, err)
		require.Equal(t, id("2"), snapshot.Event)
		require.Equal(t, "3.03cd9d83", snapshot.Version)
		require.JSONEq(t, `{"Cents":100}`, string(snapshot.Values[""].Value))
	}
}

func TestLargeItems(t *testing.T) {
	storage := start(t).open(t)
	largest := newEvents(3)
	for i := range largest {
		largest[i].Data = bytes.Repeat([]byte{'x'}, (dynamostorage.MaxItemSize-400)/3)
	}
	_, err := storage.Append(t.Context(), "a", eventstore.NoStream, largest)
	require.NoError(t, err)
	requireEvents(t, storage, "a", 0, largest...)

	largest[2].Data = append(largest[2].Data, bytes.Repeat([]byte{'x'}, 400)...)
	_, err = storage.Append(t.Context(), "b", eventstore.NoStream, largest)
	var tooLarge *dynamostorage.TooLargeError
	require.ErrorAs(t, err, &tooLarge)
	require.ErrorIs(t, err, eventstore.ErrTooLarge)
	require.Greater(t, tooLarge.Size, dynamostorage.MaxItemSize)
	require.ErrorContains(t, err, "append fewer events at once")
	require.Empty(t, read(t, storage, "b"))

	old := *read(t, storage, "a")[0]
	require.ErrorIs(t, eventsrc.UnsafeRewrite(t.Context(), storage, old, largest[2]), eventstore.ErrTooLarge)
	for _, events := range [][]eventstore.EventData{{{Type: ""}}, {{Type: "\xff"}}} {
		_, err = storage.Append(t.Context(), "b", eventstore.NoStream, events)
		require.ErrorIs(t, err, eventstore.ErrArgument)
	}
	_, err = storage.Append(t.Context(), "b\xff", eventstore.NoStream, newEvents(1))
	require.ErrorIs(t, err, eventstore.ErrArgument, "otherwise it would be the same stream as b\xfe")
}

func TestASnapshotThatCannotBeDecodedHidesNoOther(t *testing.T) {
	storage := start(t).open(t)
	require.NoError(t, storage.Store(t.Context(), "a", eventsrc.Snapshot{Sequence: 5}, 10))
	_, err := storage.Append(t.Context(), "a", eventstore.Any, []eventstore.EventData{{Type: "snapshot", Data: []byte("{")}})
	require.NoError(t, err)
	var errs []error
	var found []int64
	for snapshot, err := range storage.Snapshots(t.Context(), "a") {
		errs, found = append(errs, err), append(found, snapshot.Sequence)
	}
	require.Len(t, errs, 2)
	require.ErrorContains(t, errs[0], "1@a")
	require.NoError(t, errs[1])
	require.Equal(t, int64(5), found[1])
}
