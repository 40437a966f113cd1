package atomicgrpc_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/goeventstore/eventstore/atomicstore"
	"github.com/goeventstore/eventstore/atomicstore/atomicgrpc"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/typed"
)

// A line of a file has a gRPC method of a released commit, an encoded request, and a part of the first encoded response.
// The bytes are Go strings, so the test does not depend on the generated code.
func TestReleasedMethods(t *testing.T) {
	files, err := filepath.Glob("testdata/compat/*/methods.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for line := range strings.Lines(string(text)) {
			var method, sent, want string
			_, err := fmt.Sscanf(line, "%s %q %q", &method, &sent, &want)
			require.NoError(t, err, line)
			var request, response emptypb.Empty // all fields are unknown ones
			request.ProtoReflect().SetUnknown([]byte(sent))
			stream, err := connectToService(t).NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, method)
			require.NoError(t, err, line)
			require.NoError(t, stream.SendMsg(&request), line)
			require.NoError(t, stream.RecvMsg(&response), line)
			require.Contains(t, string(response.ProtoReflect().GetUnknown()), want, line)
		}
	}
}

// connectToService starts the service on the loopback interface.
func connectToService(t *testing.T) *grpc.ClientConn {
	t.Helper()
	store, err := atomicstore.New(eventstoretest.Run(t, eventstoretest.ForceEmbedded()).Client(t),
		atomicstore.Config[typed.Raw]{Category: "lot", Events: typed.NewRawRegistry()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := grpc.NewServer()
	atomicgrpc.Register(s, store)
	go func() { _ = s.Serve(listener) }()
	t.Cleanup(s.Stop)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	return conn
}
