package tcpext_test

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// The gateway sends these strings to TCP clients, which may be of another release.
func TestReasonsKeepTheirWireFormat(t *testing.T) {
	for want, text := range map[tcpext.Reason]string{
		tcpext.NoReason:           "EOF",
		tcpext.Unsupported:        "not supported over gRPC: EOF",
		tcpext.TooLarge:           "too large: EOF",
		tcpext.Denied:             "access denied: EOF",
		tcpext.SubscriptionFailed: "the subscription has failed: EOF",
		tcpext.NoIndex:            "the server has no such index, or its indexes are switched off: EOF",
		tcpext.CallEnded:          "the call has ended: EOF",
	} {
		require.Equal(t, text, want.Text("EOF"))
		err := want.Errorf("%w", io.EOF)
		require.EqualError(t, err, text)
		require.ErrorIs(t, err, io.EOF)
		reason, detail := tcpext.ParseReason(text)
		require.Equal(t, want, reason)
		require.Equal(t, "EOF", detail)
	}
	reason, _ := tcpext.ParseReason(`the stream "too large: a" does not exist`)
	require.Equal(t, tcpext.NoReason, reason, "only a prefix counts")
}
