package testcontainers_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/wait"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
)

func TestMain(m *testing.M) {
	if err := runWithKurrentDB(context.Background(), m); err != nil {
		fmt.Fprintln(os.Stderr, "run KurrentDB:", err)
		os.Exit(1)
	}
}

func runWithKurrentDB(ctx context.Context, m *testing.M) (err error) {
	container, err := testcontainers.Run(ctx, "kurrentplatform/kurrentdb:26.1.2",
		testcontainers.WithEnv(map[string]string{
			"KURRENTDB_INSECURE":                   "true",
			"KURRENTDB_RUN_PROJECTIONS":            "All",
			"KURRENTDB_START_STANDARD_PROJECTIONS": "true",
		}),
		testcontainers.WithExposedPorts("2113/tcp"),
		testcontainers.WithWaitStrategy(wait.ForListeningPort("2113/tcp")),
	)
	defer func() { err = errors.Join(err, testcontainers.TerminateContainer(container)) }() // also after a failed start
	if err != nil {
		return err
	}

	address, err := container.PortEndpoint(ctx, "2113/tcp", "kurrentdb")
	if err != nil {
		return err
	}
	if err := os.Setenv("TEST_EVENTSTORE_URL", address+"?tls=false"); err != nil {
		return err
	}

	m.Run() // go test takes its exit code from this call
	return nil
}

func TestAnOrderIsStoredInTheContainer(t *testing.T) {
	srv := eventstoretest.Run(t, eventstoretest.Dev(), eventstoretest.External(os.Getenv("TEST_EVENTSTORE_URL")))
	require.False(t, srv.Embedded())
	client := srv.Client(t)

	_, err := client.AppendOne(t.Context(), "order-7", eventstore.NoStream, eventstore.JSONEvent("placed", nil))
	require.NoError(t, err)

	last, err := client.LastEvent(t.Context(), "order-7")
	require.NoError(t, err)
	require.Equal(t, "placed", last.Event.Type)
}
