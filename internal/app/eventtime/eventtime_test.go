package eventtime_test

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/eventtime"
)

// These are metadata as the library and a server have stored them. The strings never change.
const (
	storedSample    = `{"other":1,"eventsrcTime":"2027-01-08T19:40:39.1234Z"}`
	rewrittenSample = `{ "$schema.format": "Json", "other": "1", "eventsrcTime": "2027-01-08T19:40:39.1234Z" }`
)

var withTime = []string{
	storedSample,
	rewrittenSample,
	`{"eventsrcTime":"2027-01-08T19:40:39.1234Z","other":1}`,
	`{"eventsrcTime":"2001-01-01T00:00:00Z","eventsrcTime":"2027-01-08T19:40:39.1234Z","other":1}`,
	"\n{\t\"eventsrcTime\"\r\n:\n\"2027-01-08T19:40:39.1234Z\"}",
	`{"eventsrcTime":"2027-01-08T20:40:39.1234+01:00"}`,
	`{"eventsrcTime":"2027-01-08T20:40:39.1234\u002B01:00"}`,
	`{"eventsrcTime":"2027-01-08T19:40:39.1234000000001Z"}`,
	`{"cause":{"eventsrcTime":"2001-01-01T00:00:00Z"},"eventsrcTime":"2027-01-08T19:40:39.1234Z"}`,
	`{"a":"eventsrcTime","b":"}]\\","c":["{"],"eventsrcTime":"2027-01-08T19:40:39.1234Z"}`,
}

var withoutTime = []string{
	``,
	`null`,
	`{}`,
	`{"cause":{"eventsrcTime":"2027-01-08T19:40:39Z"}}`,
	`{"causes":[{"eventsrcTime":"2027-01-08T19:40:39Z"}]}`,
	`[{"eventsrcTime":"2027-01-08T19:40:39Z"}]`,
	`{"cause":"{\"eventsrcTime\":\"2027-01-08T19:40:39Z\"}"}`,
	`{"my\"eventsrcTime":"2027-01-08T19:40:39Z"}`,
	`{"EventsrcTime":"2027-01-08T19:40:39Z"}`,
	`{} {"eventsrcTime":"2027-01-08T19:40:39Z"} `,
	`"eventsrcTime":"2027-01-08T19:40:39Z"`,
	`{"eventsrcTime":null,"other":"2027-01-08T19:40:39Z"}`,
	`{"eventsrcTime":1799437239}`,
	`{"eventsrcTime":""}`,
	`{"eventsrcTime":"2027-02-29T19:40:39Z"}`,
	`{"eventsrcTime":"2027-01-08T24:40:39Z"}`,
	`{"eventsrcTime":"2027-01-08T19:40:39.Z"}`,
	`{"eventsrcTime":"2027-01-08T19:40:39"}`,
	`{"eventsrcTime":"2027-01-08T19:40:39Z`,
	`{"eventsrcTime":`,
}

func TestOnlyATimeAtTheTopLevelCounts(t *testing.T) {
	for _, metadata := range withTime {
		got, found := eventtime.In([]byte(metadata))
		require.True(t, found, metadata)
		require.Equal(t, time.Date(2027, 1, 8, 19, 40, 39, 123_400_000, time.UTC), got, metadata)
	}
	for _, metadata := range withoutTime {
		got, found := eventtime.In([]byte(metadata))
		require.False(t, found, metadata)
		require.Zero(t, got, metadata)
	}
}

func TestEachDayIsReadAsItWasWritten(t *testing.T) {
	for want := time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC); want.Year() < 2102; want = want.Add(23*time.Hour + 61_000_000_010) {
		got, _ := eventtime.In([]byte(`{"eventsrcTime":"` + want.Format(time.RFC3339Nano) + `"}`))
		if got != want { // states with a time are compared with ==
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}

func TestAllocIn(t *testing.T) {
	for _, sample := range []string{storedSample, rewrittenSample, `{"other":1}`} {
		metadata := []byte(sample)
		require.Zero(t, testing.AllocsPerRun(10, func() { eventtime.In(metadata) }), sample)
	}
}

func FuzzIn(f *testing.F) {
	for _, metadata := range append(withTime, withoutTime...) {
		f.Add([]byte(metadata))
	}

	f.Fuzz(func(t *testing.T, metadata []byte) {
		got, found := eventtime.In(metadata)
		mayEscapeKey := bytes.Contains(metadata, []byte(`\u00`))
		if !json.Valid(metadata) || mayEscapeKey {
			return // it only must not panic
		}

		want, wantFound := decodeTime(t, metadata)
		require.Equal(t, wantFound, found)
		require.Equal(t, want, got)
	})
}

// decodeTime finds the time in valid JSON with encoding/json.
func decodeTime(t *testing.T, metadata []byte) (last time.Time, found bool) {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(metadata))
	if first, _ := d.Token(); first != json.Delim('{') {
		return time.Time{}, false
	}

	for d.More() {
		key, err := d.Token()
		require.NoError(t, err)
		var value json.RawMessage
		require.NoError(t, d.Decode(&value))
		if key != eventtime.Key {
			continue
		}

		var text string
		var parsed time.Time
		found = json.Unmarshal(value, &text) == nil && parsed.UnmarshalText([]byte(text)) == nil
		last = time.Time{}
		if found {
			last = parsed.UTC()
		}
	}
	return last, found
}

func BenchmarkIn(b *testing.B) {
	for name, sample := range map[string]string{"stored": storedSample, "rewritten": rewrittenSample, "older": `{"other":1}`} {
		b.Run(name, func(b *testing.B) {
			metadata := []byte(sample)
			for b.Loop() {
				eventtime.In(metadata)
			}
		})
	}
}
