package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
)

const vaultIsSealed = "the vault is sealed"

// outdatedThenSealed supplies a password that the server rejects, and fails from then on.
func outdatedThenSealed() eventstore.Option {
	var wasCalled atomic.Bool
	return eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		if wasCalled.Swap(true) {
			return "", "", fmt.Errorf("%s: %w", vaultIsSealed, eventstore.ErrTimeout)
		}
		return "admin", "outdated", nil
	})
}

func TestARejectedCallNamesTheErrorOfTheCredentialsFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, outdatedThenSealed())

		_, appendErr := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
		_, readErr := c.LastEvent(t.Context(), "s")
		_, openErr := private.Session(c).Open(t.Context(), subscribe, window)

		for _, err := range []error{appendErr, readErr, openErr} {
			require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
			require.ErrorContains(t, err, vaultIsSealed)
			require.False(t, eventstore.Retryable(err), "the function's error must not change the kind of the call's error")
		}
	})
}

func TestARejectedConnectNamesTheErrorOfTheCredentialsFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := scripted.Listen(t, fresh(new(atomic.Bool), false))

		_, err := eventstore.Connect(t.Context(), "tcp://"+scripted.Addr,
			eventstore.WithDialer(network.Dial), eventstore.WithAuthenticate(), outdatedThenSealed())

		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.ErrorContains(t, err, vaultIsSealed)
		require.False(t, eventstore.Retryable(err))
	})
}

// The call ends before the client has given up on the function.
func TestTheErrorOfTheCredentialsFunctionIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings atomic.Int64
		log := logFunc(func(line string) {
			if strings.Contains(line, vaultIsSealed) {
				warnings.Add(1)
			}
		})
		logger := eventstore.WithLogger(slog.New(slog.NewTextHandler(log, nil)))
		c := eventstoretest.Run(t, eventstoretest.InMemory()).Client(t, outdatedThenSealed(), logger)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.LastEvent(ctx, "s")

		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.EqualValues(t, 1, warnings.Load())
	})
}
