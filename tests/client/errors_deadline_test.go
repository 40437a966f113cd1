package client_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
)

// Only the caller's own deadline is a permanent error. That of a dial must not make an outage look like it.

var errSilent = errors.New("the address is silent")

// silenced returns a dialer that hangs once isSilent is set.
func silenced(dial grpcproxy.Dialer, isSilent *atomic.Bool) eventstore.Option {
	return eventstore.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !isSilent.Load() {
			return dial(ctx, network, addr)
		}
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Err: errors.Join(errSilent, ctx.Err())}
	})
}

func requireOutage(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, eventstore.ErrConnectionLost)
	require.NotErrorIs(t, err, context.DeadlineExceeded)
	require.True(t, eventstore.Retryable(err), err)
	require.ErrorIs(t, err, errSilent)
	require.ErrorAs(t, err, new(*net.OpError))
}

func TestWithFailFastASilentServerIsRetryable(t *testing.T) {
	for _, opts := range [][]eventstoretest.Option{nil, {eventstoretest.Dev()}} {
		synctest.Test(t, func(t *testing.T) {
			srv := eventstoretest.Run(t, append(opts, eventstoretest.InMemory())...)
			var isSilent atomic.Bool
			c := srv.Client(t, silenced(srv.Dial, &isSilent), eventstore.WithFailFast(), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
			isSilent.Store(true)
			srv.Cut()
			time.Sleep(time.Minute)
			requireOutage(t, c.Ping(t.Context()))
			requireOutage(t, appendWithin(t, c, time.Minute))
			require.False(t, eventstore.Retryable(appendWithin(t, c, 0)))
		})
	}
}

// After a GOAWAY, the client needs a further connection. When that dial runs out of time, it gives up the node.
func TestACallThatEndsWithASilentDialIsRetryable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory(), eventstoretest.Dev())
		proxy := grpcproxy.Start(t, srv.Dial, path.Base(srv.HTTPURL()), grpcproxy.Limits{})
		var isSilent atomic.Bool
		c, err := eventstore.Connect(t.Context(), srv.GRPCURL(), silenced(proxy.Dial, &isSilent),
			eventstore.WithMaxAttempts(1), eventstore.WithLogger(slog.New(slog.DiscardHandler)))
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		synctest.Wait()
		isSilent.Store(true)
		proxy.Reload()
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = c.ReadPage(ctx, "s", eventstore.Start, 1)
		requireOutage(t, err)
	})
}
