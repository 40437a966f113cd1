package bridge_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/server"
)

// BenchmarkProtocols compares the protocols. Its figures include the embedded server.
func BenchmarkProtocols(b *testing.B) {
	s, err := server.Start(server.Config{})
	require.NoError(b, err)
	defer func() { require.NoError(b, s.Close()) }()
	for name, target := range map[string]string{"tcp": s.AdminURL(), "grpc": grpcTarget(s.HTTPURL())} {
		c, err := es.Connect(b.Context(), target)
		require.NoError(b, err)
		_, err = c.Append(b.Context(), name, es.Any, events(1000, 256))
		require.NoError(b, err)
		b.Run(name+"/append", func(b *testing.B) {
			for data := make([]byte, 256); b.Loop() && err == nil; {
				_, err = c.Append(b.Context(), "appended", es.Any, []es.EventData{{Type: "t", Data: data}})
			}
		})
		b.Run(name+"/read1000", func(b *testing.B) {
			for b.Loop() && err == nil {
				_, err = c.ReadPage(b.Context(), name, es.Start, 1000)
			}
		})
		require.NoError(b, err)
		require.NoError(b, c.Close())
	}
}
