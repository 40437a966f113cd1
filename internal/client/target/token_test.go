package target

import (
	"context"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/client/node"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// A node on this machine may name a leader on another one.
func TestATokenWithoutTLSStaysOnThisMachine(t *testing.T) {
	o := Options{Config: transport.Config{Config: node.Config{
		GRPC: true, Addr: "localhost:2113,127.0.0.2:2113,[::1]:2113",
		Token: func(context.Context) (string, error) { return "t", nil },
		Dial:  func(context.Context, string, string) (net.Conn, error) { return nil, io.EOF },
	}}}
	require.NoError(t, o.CheckLogin())
	_, err := o.Dial(t.Context(), "tcp", "127.0.0.1:2123")
	require.ErrorIs(t, err, io.EOF)
	_, err = o.Dial(t.Context(), "tcp", "leader.example:2113")
	require.ErrorContains(t, err, "refusing to send a token to leader.example:2113 without TLS")
	o.Addr += ",localhost.example:2113"
	require.ErrorIs(t, o.CheckLogin(), transport.ErrArgument)
}
