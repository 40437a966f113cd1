package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
)

func TestGRPCRequestsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, listener := newIntake(), bufconn.Listen(1<<10)
		s := newGRPCServer(health.NewServer(), nil, in.options())
		go func() { _ = s.Serve(listener) }()
		defer s.Stop()
		conn, err := grpc.NewClient("passthrough:///pipe", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
		require.NoError(t, err)
		defer func() { require.NoError(t, conn.Close()) }()
		client, request := grpc_health_v1.NewHealthClient(conn), new(grpc_health_v1.HealthCheckRequest)
		waits := func() time.Duration {
			synctest.Wait()
			begin := time.Now()
			_, err := client.Check(t.Context(), request)
			require.NoError(t, err)
			return time.Since(begin)
		}

		for range maxReceiving { // a request that is received needs no turn any more
			_, err := client.Watch(t.Context(), request)
			require.NoError(t, err)
		}
		require.Zero(t, waits())
		for range maxReceiving { // these clients do not send their messages
			_, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, grpc_health_v1.Health_Check_FullMethodName)
			require.NoError(t, err)
		}
		require.Equal(t, longestTurn, waits())

		in.queued.Add(maxQueued)
		_, err = client.Check(t.Context(), request)
		require.Equal(t, codes.ResourceExhausted, status.Code(err), err)
	})
}

func TestLargeHTTPRequestsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := newIntake()
		var taken []int
		handler := in.limit(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			taken = append(taken, len(in.turns))
			_, _ = io.Copy(io.Discard, r.Body)
			taken = append(taken, len(in.turns))
		}))
		send := func(size int) int {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(strings.Repeat("a", size))))
			return w.Code
		}
		require.Equal(t, http.StatusOK, send(queuedBytes+1))
		in.queued.Add(maxQueued)
		require.Equal(t, http.StatusTooManyRequests, send(queuedBytes+1))
		require.Equal(t, http.StatusOK, send(queuedBytes))
		require.Equal(t, []int{1, 0, 0, 0}, taken)
	})
}
