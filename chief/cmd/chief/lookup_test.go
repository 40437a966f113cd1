package main

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestACanceledLookupDoesNotWaitForItsNameServer(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var hasGivenUp atomic.Bool
	silent := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, nameServer := net.Pipe()
		go func() {
			<-t.Context().Done()
			_ = nameServer.Close()
		}()
		go func() {
			_, _ = nameServer.Read(make([]byte, 4096))
			cancel()
			_, _ = io.Copy(io.Discard, nameServer)
			hasGivenUp.Store(true)
		}()
		return client, nil
	}}
	_, err := lookUpWith(silent)(ctx, "handler.example.")
	require.ErrorIs(t, err, context.Canceled)
	require.False(t, hasGivenUp.Load())
}
