package bridge

import (
	"bytes"
	"io"
	"net/http"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

// callWith returns a call whose reply has this body.
func callWith(t *testing.T, body io.Reader) *call {
	t.Helper()
	c := &call{pool: new(pool), b: new(Bridge), ctx: t.Context(), reply: &http.Response{Body: io.NopCloser(body)}}
	t.Cleanup(c.close)
	return c
}

func withHead(message []byte) []byte {
	return rpc.EndMessage(append(rpc.BeginMessage(nil), message...), 0)
}

func TestTheBufferOfACallGrowsWithTheDataThatHaveArrived(t *testing.T) {
	t.Parallel()
	largest := withHead(make([]byte, maxReply))
	for _, arrived := range []int{rpc.HeadSize, replyBuffer, 1 << 20} {
		c := callWith(t, bytes.NewReader(largest[:arrived]))
		for c.err == nil {
			c.fill(len(largest))
		}
		require.Len(t, c.buffer, arrived)
		require.LessOrEqual(t, cap(c.buffer), max(8*arrived, replyBuffer))
	}
}

func TestACallReturnsMessagesOfEachSize(t *testing.T) {
	t.Parallel()
	var sent [][]byte
	var body []byte
	for i, size := range []int{0, idleBuffer - rpc.HeadSize, 3, idleBuffer, replyBuffer, 7, 9 * replyBuffer, 9 * replyBuffer, testenv.ByLane(longBuffer, maxReply), 1} {
		sent = append(sent, bytes.Repeat([]byte{byte(i), 1, 2}, size)[:size])
		body = append(body, withHead(sent[i])...)
	}
	idle := callWith(t, bytes.NewReader(body))
	idle.buffer = make([]byte, 0, idleBuffer)
	for _, c := range []*call{idle, callWith(t, bytes.NewReader(body)), callWith(t, iotest.HalfReader(bytes.NewReader(body)))} {
		for i, want := range sent {
			got, err := c.next()
			require.NoError(t, err)
			require.True(t, bytes.Equal(want, got), "message %d", i)
		}
	}
}
