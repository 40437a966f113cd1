package persistent

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

func TestAckBufferSplitsAcksIntoRequests(t *testing.T) {
	for _, test := range []struct {
		acks     int
		requests int
	}{{1, 1}, {maxIDs, 1}, {maxIDs + 1, 2}} {
		var b ackBuffer
		var added, sent []uuid.UUID
		for range test.acks {
			added = append(added, uuid.New())
		}
		b.add(added...)

		for range test.requests {
			sent = append(sent, b.ackRequest("orders::billing").IDs...)
			b.removeSent()
		}
		require.Equal(t, added, sent)
		require.Empty(t, b.ids)
	}
}
