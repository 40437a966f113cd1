package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/postgres"
)

func TestAPassengerSeesTheBookedSeat(t *testing.T) {
	database := postgres.Run(t).Source("postgres")
	eventStore := eventstoretest.Run(t, eventstoretest.Dev()).URL()
	port, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, port, eventStore, database) }()

	for _, step := range []struct {
		method, path string
		status       int
		body         string
	}{
		{"GET", "/passengers/ann", 200, `[]`},
		{"POST", "/seats/12a?passenger=ann", 200, "seat-12a.0"},
		{"GET", "/passengers/ann?token=seat-12a.0", 200, `["12a"]`},
		{"POST", "/seats/12a?passenger=ann", 200, "seat-12a.0"},
		{"POST", "/seats/12a?passenger=bob", 409, "the seat is taken"},
		{"POST", "/seats/12b", 400, "the parameter passenger is missing"},
		{"GET", "/passengers/ann?token=seat", 400, "invalid request"},
	} {
		status, body := send(t, step.method, "http://"+port.Addr().String()+step.path)
		require.Equal(t, step.body, body, step.path)
		require.Equal(t, step.status, status, step.path)
	}

	stop()
	require.NoError(t, <-ended)
}

// send repeats a request for as long as the service asks for that, as it may on a busy machine.
func send(t *testing.T, method, url string) (status int, body string) {
	t.Helper()
	for range 12 {
		request, err := http.NewRequestWithContext(t.Context(), method, url, http.NoBody)
		require.NoError(t, err)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())

		status = response.StatusCode
		body = strings.TrimSpace(string(text))
		if status != http.StatusServiceUnavailable {
			break
		}
	}
	return status, body
}
