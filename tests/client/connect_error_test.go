package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/sockerr"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

func TestConnectErrorNamesAddressAndCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const addr = "127.0.0.1:1113"
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := eventstore.Connect(ctx, "tcp://"+addr, eventstore.WithDialer(memnet.New().Dial))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, addr)
		require.Regexp(t, `^connect to 127\.0\.0\.1:[0-9]+: connection refused; servers from 20.6 on .* EnableExternalTcp.* \([0-9]+ attempts in 1s\)$`, err.Error())
		var op *eventstore.OpError
		require.ErrorAs(t, err, &op)
		require.Greater(t, op.Attempts, 1, "Connect tries until the context ends")
	})
}

// The last attempt can end with the context. Its error is named only if it is another one.
func TestConnectNamesEachCauseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
		for want, last := range map[string]error{"connection refused": refused, "no route": errors.New("no route")} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			attempts := 0
			_, err := eventstore.Connect(ctx, "tcp://node", eventstore.WithDialer(func(ctx context.Context, _, _ string) (net.Conn, error) {
				if attempts++; attempts == 1 {
					return nil, refused
				}
				<-ctx.Done()
				return nil, last
			}))
			cancel()
			require.Equal(t, 1, strings.Count(err.Error(), "connection refused"), "%v", err)
			require.ErrorContains(t, err, want)
		}
	})
}

// When the time of Connect is up, the error also contains the failure of the attempt before the last one.
func TestConnectTimeoutKeepsEarlierErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dials := 0
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			if dials++; dials < 3 {
				return nil, fmt.Errorf("failure %d", dials)
			}
			until, _ := ctx.Deadline()
			time.Sleep(time.Until(until)) // a socket's own deadline may come before the context's timer
			return nil, fmt.Errorf("dial %s: %w", addr, os.ErrDeadlineExceeded)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := eventstore.Connect(ctx, "tcp://a:1", eventstore.WithDialer(dial))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.EqualError(t, err, "connect to a:1: failure 2\ndial a:1: i/o timeout (3 attempts in 3s)")
	})
}

// Servers from 21.6 to 23.10 advertise their TCP port even when it is closed, which is the default. The error of
// Connect then names the option. Servers before 20.6 do not have this option.
func TestTheErrorOfAClosedPortNamesTheOption(t *testing.T) {
	const option = "; servers from 20.6 on accept TCP only with the option EnableExternalTcp (24.x: EventStore:TcpPlugin:EnableExternalTcp)"
	for name, tt := range map[string]struct {
		document string
		hinted   bool
	}{
		"20.6 or later": {`{"members":[{"httpEndPointIp":"127.0.0.1","httpEndPointPort":1,` + member("Leader", true, "127.0.0.1:1")[1:] + `]}`, true},
		"older":         {`{"members":[` + member("Master", true, "127.0.0.1:1") + `]}`, false},
	} {
		t.Run(name, func(t *testing.T) {
			seed := gossipOf(t, func() string { return tt.document })
			err := connectOnce(t, "gossip://"+seed)
			require.ErrorContains(t, err, "connect to 127.0.0.1:1: ")
			require.True(t, sockerr.IsRefused(err), err)
			if tt.hinted {
				require.ErrorContains(t, err, option)
			} else {
				require.NotContains(t, err.Error(), "EnableExternalTcp")
			}
		})
	}
}
