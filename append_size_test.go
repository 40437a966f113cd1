package eventstore

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// An estimate that is too high would reject a write that fits.
func TestTheSizeOfAnEventIsNeverOverestimated(t *testing.T) {
	bodySize := func(r messages.Request) int64 {
		body, err := r.AppendTo(nil)
		require.NoError(t, err)
		return int64(len(body))
	}
	for _, metadata := range [][]byte{
		nil,
		{},
		[]byte(`{}`), []byte(`{"a":"b"}`), []byte(`{"a":[1.000000000000000000000,false,null]}` + strings.Repeat(" ", 500)),
		[]byte(`{"a":"` + strings.Repeat(`\u0041\"\\`, 100) + `"}`), []byte(`{"$schema.name":"paid","$schema.format":"Bytes"}`),
	} {
		for _, length := range []int{0, 1, 100, 128, 20_000} {
			events := []EventData{{Type: "paid", Data: make([]byte, length), Metadata: metadata}}
			var m messages.Append
			fillAppend(&m, "s", Any, events)
			withoutEvents := messages.Append{Stream: m.Stream, Expected: m.Expected}
			require.Equal(t, bodySize(&m)-bodySize(&withoutEvents), events[0].encodedSize())

			several, err := tcpext.SeveralRequest([]messages.Append{m})
			require.NoError(t, err)
			estimate := streamsSize([]StreamAppend{{Stream: "s", Events: events}}, jsonTextSize)
			require.LessOrEqual(t, estimate, bodySize(several), "%s", metadata)
		}
	}
}
