package eventtime_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/app/eventtime"
)

func TestStampWritesTheTimeLastAndOnce(t *testing.T) {
	const alone = `{"eventsrcTime":"2027-01-08T19:40:39.1234Z"}`
	local := time.Date(2027, 1, 8, 20, 40, 39, 123_400_000, time.FixedZone("CET", 3600))

	for metadata, want := range map[string]string{
		``:                    alone,
		` { } `:               alone,
		`{"other":1}`:         storedSample,
		"\n{ \"other\":1 }\n": storedSample,
		`{"eventsrcTime":"2001-01-01T00:00:00Z","other":1}`: storedSample,
		`{"eventsrcTime":7}`: alone,
	} {
		stamped, ok := eventtime.Stamp([]byte(metadata), local)
		require.True(t, ok, metadata)
		require.Equal(t, want, string(stamped), metadata)
	}
}

func TestStampLeavesOtherMetadataAsItIs(t *testing.T) {
	for _, metadata := range []string{" ", "null", "[1]", `"text"`, `{"other":`, "\x00\x01"} {
		stamped, ok := eventtime.Stamp([]byte(metadata), time.Now())
		require.False(t, ok, metadata)
		require.Equal(t, metadata, string(stamped))
	}
}
