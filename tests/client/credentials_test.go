package client_test

import (
	"context"
	"errors"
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
	"github.com/goeventstore/eventstore/messages"
)

func TestWrongPasswordsFailTheFirstCall(t *testing.T) {
	c := embedded(t, eventstore.WithCredentials("admin", "s3cret"))
	require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
	_, err := c.Append(t.Context(), "s", eventstore.Any, numbered(1))
	require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
	require.False(t, eventstore.Retryable(err))
	require.False(t, eventstore.MaybeApplied(err))
	require.NotContains(t, err.Error(), "s3cret")
	_, err = c.Append(t.Context(), "s", eventstore.Any, numbered(1), eventstore.As("admin", "changeit"))
	require.NoError(t, err, "credentials of the call")
	_, err = c.Append(t.Context(), "s", eventstore.Any, numbered(1), eventstore.As("", ""))
	require.ErrorIs(t, err, eventstore.ErrArgument)
}

// The password changes while the client is connected. The rejected call is repeated with the new password, which all
// later calls use too.
func TestNewCredentialsAreUsed(t *testing.T) {
	password, asked := "old", 0
	serve := func(p *scripted.Peer) {
		alive(p, func(f messages.Frame) bool {
			reply := messages.NotAuthenticated
			if string(f.Password) == password {
				reply = messages.Pong
			}
			p.Send(reply, f.ID, "")
			return true
		})
	}
	supply := eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		asked++
		if password == "none" {
			return "", "", errors.New("the vault is closed")
		}
		return "user", password, nil
	})
	play(t, serve, func(t *testing.T, c *eventstore.Client) {
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 1, asked)
		password = "new"
		require.NoError(t, c.Ping(t.Context()))
		require.NoError(t, c.Ping(t.Context()))
		require.Equal(t, 2, asked)
		_, err := c.Call(t.Context(), messages.Raw(messages.Ping, nil), eventstore.As("user", "own"))
		require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		require.Equal(t, 2, asked, "the function is not called for the credentials of a call")
		password = "none"
		begun := time.Now()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
		require.InDelta(t, 3, time.Since(begun).Seconds(), 1.2, "the function may return the new password a little later")
		asked, begun = 0, time.Now()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrNotAuthenticated)
		require.Equal(t, 1, asked)
		require.Zero(t, time.Since(begun), "the client waits only once for another password")
		password = "newest"
		require.NoError(t, c.Ping(t.Context()))
	}, supply, eventstore.WithCredentials("user", "unused"))
}

// The client calls the function on its own goroutines, where a panic ended the program.
func TestAPanicOfTheCredentialsFunctionBecomesAnError(t *testing.T) {
	var panics atomic.Bool
	supply := eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		if panics.Load() {
			panic("a mistake")
		}
		return "user", "password", nil
	})
	requirePanic := func(t *testing.T, err error) {
		t.Helper()
		var p *eventstore.PanicError
		require.ErrorAs(t, err, &p)
		require.Equal(t, "a mistake", p.Value)
	}
	var last atomic.Pointer[scripted.Peer]
	play(t, func(p *scripted.Peer) {
		last.Store(p)
		alive(p, func(f messages.Frame) bool {
			reply := messages.Pong
			if panics.Load() {
				reply = messages.NotAuthenticated
			}
			p.Send(reply, f.ID, "")
			return true
		})
	}, func(t *testing.T, c *eventstore.Client) {
		panics.Store(true)
		begun := time.Now()
		_, appendErr := c.AppendAsync(t.Context(), "s", eventstore.Any, numbered(1)).Wait(t.Context())
		_, openErr := private.Session(c).Open(t.Context(), subscribe, window)
		for _, err := range []error{c.Ping(t.Context()), appendErr, openErr} {
			requirePanic(t, err)
			require.ErrorIs(t, err, eventstore.ErrNotAuthenticated)
		}
		require.Zero(t, time.Since(begun))

		require.NoError(t, last.Load().Conn.Close())
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		requirePanic(t, c.Ping(ctx))
		requirePanic(t, connectOnce(t, "tcp://"+scripted.Addr, supply))

		panics.Store(false)
		require.NoError(t, c.Ping(t.Context()))
	}, supply)
}

func TestConnectFailsWithoutCredentials(t *testing.T) {
	err := connectOnce(t, "tcp://a:b@127.0.0.1:1", eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		return "", "", errors.New("the vault is closed")
	}))
	require.ErrorContains(t, err, "the vault is closed")
	_, err = eventstore.Connect(t.Context(), "tcp://127.0.0.1:1", eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		return strings.Repeat("x", 300), "y", nil
	}))
	require.ErrorIs(t, err, eventstore.ErrArgument)
	require.ErrorContains(t, err, "the login has 300 bytes")
}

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
