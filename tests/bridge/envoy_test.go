package bridge_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	es "github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/testkit/grpcproxy"
	"github.com/goeventstore/eventstore/persistent"
)

// refuseAsEnvoy makes the proxy reply with a gRPC status to all calls but probes, after it has passed on so many.
func refuseAsEnvoy(p *grpcproxy.Proxy, code rpc.Code, message string, passed int64) {
	var calls atomic.Int64
	p.OnCall(func(c *grpcproxy.Call) {
		if c.Method != callGossip && c.Method != callFeatures && calls.Add(1) > passed {
			c.Refuse(int(code), message)
		}
	})
}

// A proxy's rejection says nothing about a stream or a user.
func TestNoStatusOfEnvoyMakesADeletedStreamLookNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := proxyToADeletedStream(t)
		c := behind(t, p, es.WithMaxAttempts(1))
		for _, code := range []rpc.Code{
			rpc.PermissionDenied, rpc.Unauthenticated, rpc.Unavailable, rpc.Unimplemented, rpc.ResourceExhausted, rpc.DeadlineExceeded, rpc.Internal, rpc.Unknown,
		} {
			refuseAsEnvoy(p, code, "", 1)
			_, err := c.ReadPage(t.Context(), "a", es.Start, 1)
			require.Error(t, err, code)
			require.NotErrorIs(t, err, es.ErrStreamNotFound, code)
		}
	})
}

func TestAStatusOfEnvoySaysWhetherAChangeMayBeApplied(t *testing.T) {
	t.Parallel()
	for code, mayBeApplied := range map[rpc.Code]bool{
		rpc.PermissionDenied: false, rpc.Unimplemented: false,
		rpc.Unavailable: true, rpc.ResourceExhausted: true, rpc.DeadlineExceeded: true, rpc.Internal: true, rpc.Unknown: true,
	} {
		on261(t, func(t *testing.T, w *world) {
			p := w.proxy(t, grpcproxy.Limits{})
			c := behind(t, p, es.WithMaxAttempts(1))
			p.OnCall(func(c *grpcproxy.Call) {
				if !slices.Contains([]string{callGossip, callFeatures, callRead}, c.Method) {
					c.Refuse(int(code), "")
				}
			})
			for _, name := range changes {
				err := operations[name](t.Context(), c)
				require.ErrorContains(t, err, fmt.Sprint("a proxy replied with gRPC status ", code), name)
				require.Equal(t, mayBeApplied, es.MaybeApplied(err), err)
				require.Equal(t, code == rpc.PermissionDenied, errors.Is(err, es.ErrAccessDenied), err)
				require.NotErrorIs(t, err, errors.ErrUnsupported)
			}
		})
	}
}

func TestEnvoyRefusesALargeAppend(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		refuseAsEnvoy(p, rpc.Unknown, "Payload Too Large", 0)
		require.ErrorIs(t, operations["append"](within(t, time.Minute), c), es.ErrTooLarge)
	})
}

func TestAFailureOfTheProxyMakesTheNodeUnverified(t *testing.T) {
	t.Parallel()
	for _, fail := range []func(*grpcproxy.Call){
		func(c *grpcproxy.Call) { c.Refuse(int(rpc.Unknown), "") },
		func(c *grpcproxy.Call) { c.End(http.StatusInternalServerError) },
	} {
		on261(t, func(t *testing.T, w *world) {
			p := w.proxy(t, grpcproxy.Limits{})
			c := behind(t, p)
			p.Route(w.startReplacement(t))
			var hasFailed atomic.Bool
			p.OnCall(func(c *grpcproxy.Call) {
				if !hasFailed.Swap(true) {
					fail(c)
				}
			})
			_ = operations["read"](t.Context(), c) // the new connection may repeat it
			require.NoError(t, operations["read"](t.Context(), c))
			require.EqualValues(t, 1, c.Stats().Reconnects)
		})
	}
}

// Without permission to read the stream, a group starts at End, and loses events in a restart.
func TestADenialOfAProxyDoesNotMoveTheStartOfAGroup(t *testing.T) {
	t.Parallel()
	on261(t, func(t *testing.T, w *world) {
		p := w.proxy(t, grpcproxy.Limits{})
		c := behind(t, p)
		p.OnCall(func(c *grpcproxy.Call) {
			if c.Method == callRead {
				c.Refuse(int(rpc.PermissionDenied), "")
			}
		})
		settings := persistent.DefaultSettings()
		settings.From = es.End
		require.ErrorIs(t, persistent.Create(t.Context(), c, "a", "g", settings), es.ErrAccessDenied)
	})
}
