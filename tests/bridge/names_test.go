package bridge_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/persistent"
	"github.com/goeventstore/eventstore/server"
	"github.com/goeventstore/eventstore/subscription"
)

func TestErrorsAreTheSameForNamesBeyondASCII(t *testing.T) {
	t.Parallel()
	for _, dialect := range []server.Dialect{server.Dialect2310(), server.Dialect261()} {
		for _, name := range []string{"mueller", "müller"} {
			synctest.Test(t, func(t *testing.T) {
				dialect.TLS = false
				w := newWorld(t, dialect)
				checkErrorsOfStream(t, w.grpc, name)
				checkErrorsOfGroup(t, w.grpc, "a", name)
				checkErrorsOfGroup(t, w.grpc, "b-"+name, "g")
				require.Zero(t, w.grpc.Stats().Reconnects)
			})
		}
	}
}

func checkErrorsOfStream(t *testing.T, c *es.Client, stream string) {
	t.Helper()
	ctx := within(t, time.Minute)
	write(t, c, stream, 2)
	open, err := subscription.Open(ctx, c, subscription.Config{Stream: stream, From: es.End})
	require.NoError(t, err)
	_, err = c.Delete(ctx, stream, 0)
	require.ErrorIs(t, err, es.ErrWrongExpectedVersion)
	_, err = c.HardDelete(ctx, stream, 1)
	require.NoError(t, err)

	for err == nil {
		_, err = open.Recv(ctx)
	}
	require.ErrorIs(t, err, es.ErrStreamDeleted)
	_, err = c.LastEvent(ctx, stream)
	require.ErrorIs(t, err, es.ErrStreamDeleted)
	_, err = c.Append(ctx, stream, es.Any, events(1, 1))
	require.ErrorIs(t, err, es.ErrStreamDeleted)
	_, err = c.Delete(ctx, stream, es.Any)
	require.ErrorIs(t, err, es.ErrStreamDeleted)
	late, err := subscription.Open(ctx, c, subscription.Config{Stream: stream})
	for err == nil {
		_, err = late.Recv(ctx)
	}
	require.ErrorIs(t, err, es.ErrStreamDeleted)
}

func checkErrorsOfGroup(t *testing.T, c *es.Client, stream, group string) {
	t.Helper()
	ctx, settings, cfg := within(t, time.Minute), persistent.DefaultSettings(), persistent.Config{Stream: stream, Group: group}
	settings.MaxSubscribers = 1
	_, err := persistent.Join(ctx, c, cfg)
	require.ErrorIs(t, err, persistent.ErrGroupNotFound)
	require.ErrorIs(t, persistent.Update(ctx, c, stream, group, settings), persistent.ErrGroupNotFound)
	require.ErrorIs(t, persistent.Delete(ctx, c, stream, group), persistent.ErrGroupNotFound)
	require.NoError(t, persistent.Create(ctx, c, stream, group, settings))
	require.ErrorIs(t, persistent.Create(ctx, c, stream, group, settings), persistent.ErrGroupExists)
	worker, err := persistent.Join(ctx, c, cfg)
	require.NoError(t, err)
	_, err = persistent.Join(ctx, c, cfg)
	require.ErrorIs(t, err, persistent.ErrTooManySubscribers)
	require.NoError(t, persistent.Delete(ctx, c, stream, group))
	_, err = worker.Recv(ctx)
	require.ErrorIs(t, err, persistent.ErrGroupNotFound)
}

func TestTheStatus500OfAProxyIsNoDeletedStream(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		write(t, c, "müller", 1)
		refuse(p, http.StatusInternalServerError, 1)
		_, err := c.LastEvent(t.Context(), "müller")
		require.NoError(t, err)
		refuse(p, http.StatusInternalServerError, 1000)
		_, err = c.LastEvent(t.Context(), "müller")
		require.ErrorContains(t, err, "HTTP status 500")
		require.NotErrorIs(t, err, es.ErrStreamDeleted)
	})
}
