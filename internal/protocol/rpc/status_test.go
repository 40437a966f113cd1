package rpc

import (
	"encoding/base64"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
)

func TestALongMessageKeepsAStatusBelow8KiB(t *testing.T) {
	// The longest message of the embedded server, a list of failed checks, has about 2,100 bytes.
	const kept = 2200
	for _, message := range []string{strings.Repeat("x", kept), strings.Repeat("x", 9000), strings.Repeat("€", 3000)} {
		h := make(http.Header)
		s := Status{Code: Aborted, Message: message, Details: []*rpcpb.Status_Detail{{TypeUrl: "t", Value: make([]byte, kept)}}}
		s.Write(h, "")

		size := 0
		for name := range h {
			size += len(name) + len(h.Get(name)) + 32 // as HTTP/2 counts a header
		}
		require.Less(t, size, 8<<10)

		encoded, err := base64.RawStdEncoding.DecodeString(h.Get("Grpc-Status-Details-Bin"))
		require.NoError(t, err)
		var got rpcpb.Status
		require.NoError(t, proto.Unmarshal(encoded, &got))
		require.Len(t, got.GetDetails(), 1)
		require.True(t, strings.HasPrefix(message, got.GetMessage()))
		require.GreaterOrEqual(t, len(got.GetMessage()), kept)
	}
}
