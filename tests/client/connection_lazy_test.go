package client_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// connectLazily checks that Connect takes no time, and ends its context, which the client must outlive.
func connectLazily(t *testing.T, srv *eventstoretest.Server, url string, opts ...eventstore.Option) *eventstore.Client {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	began := time.Now()
	c, err := eventstore.Connect(ctx, url, append([]eventstore.Option{eventstore.WithDialer(srv.Dial), eventstore.WithLazyConnect()}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	require.Zero(t, time.Since(began))
	return c
}

// lateCredentials fails for the first ten seconds.
func lateCredentials(user, password string) eventstore.Option {
	began := time.Now()
	return eventstore.WithCredentialsFunc(func(context.Context) (string, string, error) {
		if time.Since(began) < 10*time.Second {
			return "", "", errors.New("the vault is sealed")
		}
		return user, password, nil
	})
}

func TestALazyClientWaitsForItsCredentialsAndItsServer(t *testing.T) {
	whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
		c := connectLazily(t, srv, url, lateCredentials("admin", "changeit"))
		connection := private.Session(c).Connection()
		var appends sync.WaitGroup
		for i := range 5 {
			appends.Go(func() {
				written, err := c.Append(t.Context(), "$for-admins", eventstore.Any, numbered(1))
				if err != nil {
					t.Error(err)
				}
				assert.EqualValues(t, i, written.Last)
			})
			synctest.Wait()
		}
		require.EqualValues(t, 5, c.Stats().Queued)
		require.ErrorContains(t, c.State().Err, "the vault is sealed")
		time.AfterFunc(time.Minute, srv.Accept)

		sub, err := subscription.Open(t.Context(), c, subscription.Config{Stream: eventstore.AllStreams, From: eventstore.End})
		require.NoError(t, err)
		require.NoError(t, sub.Close())
		appends.Wait()
		require.Zero(t, c.Stats().Reconnects)
		require.Equal(t, connection, private.Session(c).Connection())

		srv.Cut()
		require.NoError(t, c.Ping(t.Context()))
		require.EqualValues(t, 1, c.Stats().Reconnects)
		require.Greater(t, private.Session(c).Connection(), connection)
	})
}

func TestALazyClientFailsCallsAsInAnOutage(t *testing.T) {
	whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
		hanging := eventstore.WithCredentialsFunc(func(ctx context.Context) (string, string, error) {
			<-ctx.Done()
			return "", "", ctx.Err()
		})
		c := connectLazily(t, srv, url, hanging, eventstore.WithFailFast())
		require.Equal(t, eventstore.Reconnecting, c.State().Phase)
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrDisconnected)
		require.NoError(t, c.Shutdown(t.Context()))

		c = connectLazily(t, srv, url, eventstore.WithQueue(1))
		first := make(chan error, 1)
		go func() { first <- c.Ping(t.Context()) }()
		synctest.Wait()
		require.ErrorIs(t, c.Ping(t.Context()), eventstore.ErrQueueFull)
		require.NoError(t, c.Close())
		require.ErrorIs(t, <-first, eventstore.ErrClosed)
	})
}

func TestAListenerOfALazyClientIsNotReadyBeforeTheServer(t *testing.T) {
	for name, option := range map[string]eventstore.Option{"calls wait": eventstore.WithoutFailFast(), "calls fail": eventstore.WithFailFast()} {
		t.Run(name, func(t *testing.T) {
			whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
				c := connectLazily(t, srv, url, option)
				l, err := listener.New(c, listener.Config{Name: "l", Stream: "s"}, func(context.Context, eventstore.ResolvedEvent) error { return nil })
				require.NoError(t, err)
				ended := make(chan error, 1)
				go func() { ended <- l.Run(t.Context()) }()
				ready := listener.ReadyHandler(l).ServeHTTP
				require.HTTPStatusCode(t, ready, http.MethodGet, "/", nil, http.StatusServiceUnavailable)

				srv.Accept()
				time.Sleep(time.Minute)
				_, err = c.Append(t.Context(), "s", eventstore.NoStream, numbered(1))
				require.NoError(t, err)
				require.NoError(t, l.CatchUp(t.Context()))
				require.HTTPStatusCode(t, ready, http.MethodGet, "/", nil, http.StatusOK)
				require.NoError(t, c.Close())
				require.ErrorIs(t, <-ended, eventstore.ErrClosed)
			})
		})
	}
}

func TestLazyConnectRefusesInvalidSettings(t *testing.T) {
	whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
		lazy, dialer := eventstore.WithLazyConnect(), eventstore.WithDialer(srv.Dial)
		_, err := eventstore.Connect(t.Context(), url, lazy, dialer, eventstore.WithAuthenticate())
		require.ErrorIs(t, err, eventstore.ErrArgument)
		require.ErrorContains(t, err, "WithLazyConnect cannot be combined with WithAuthenticate")
		_, err = eventstore.Connect(t.Context(), "no"+url, lazy, dialer)
		require.ErrorIs(t, err, eventstore.ErrArgument)
	})
}

func TestAuthenticateWaitsForTheCredentialsOfALazyClient(t *testing.T) {
	whileDown(t, func(t *testing.T, srv *eventstoretest.Server, url string) {
		srv.Accept()
		require.NoError(t, connectLazily(t, srv, url, lateCredentials("admin", "changeit")).Authenticate(t.Context()))
		require.Error(t, connectLazily(t, srv, url, lateCredentials("", "")).Authenticate(t.Context()))
	})
}
