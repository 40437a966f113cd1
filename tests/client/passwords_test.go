package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/testkit/mistyped"
)

// withoutHosts returns the options for a network in which no name is found.
func withoutHosts(log *bytes.Buffer) []eventstore.Option {
	notFound := func(host string) error { return &net.DNSError{Err: "no such host", Name: host, IsNotFound: true} }
	return []eventstore.Option{
		eventstore.WithLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))),
		eventstore.WithLookup(func(_ context.Context, host string) ([]string, error) { return nil, notFound(host) }, nil),
		eventstore.WithDialer(func(_ context.Context, network, addr string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(addr)
			return nil, &net.OpError{Op: "dial", Net: network, Err: notFound(host)}
		}),
	}
}

func connectBriefly(t *testing.T, target string, log *bytes.Buffer) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err := eventstore.Connect(ctx, target, withoutHosts(log)...)
	return err
}

func TestNoErrorHasThePasswordOfAMistypedTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, target := range append(mistyped.Targets(), mistyped.With("PW", "admin:PW", "tcp://node?PW", "kurrentdb://node?PW=1", "tcp://admin@PW")...) {
			var log bytes.Buffer
			a, adminErr := admin.New(target, withoutHosts(&log)...)
			if adminErr == nil {
				_, adminErr = a.Users(t.Context())
			}
			for _, err := range []error{connectBriefly(t, target, &log), adminErr} {
				require.Error(t, err, target)
				assert.NotRegexp(t, mistyped.Password, err.Error(), target)
				if errors.Is(err, eventstore.ErrArgument) {
					assert.Regexp(t, `want |write |did you mean|must |give |put |is required|keys may contain only|is empty`, err.Error(), target)
				}
			}
			assert.NotRegexp(t, mistyped.Password, log.String(), target)
		}
	})
}

func TestAHostThatIsNotFoundIsNamedUnlessItMayBeAPassword(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for target, want := range map[string]string{
			"tcp://admin:changeit@node:1113":       "connect to node:1113",
			"tcp://admin:changeit@node.example":    "connect to node.example:1113",
			"kurrentdb://node":                     "connect to node:2113",
			"kurrentdb://node1:2111,node2:2112":    "node2:2112",
			"tcp://admin:1234":                     `connect: the host "admin" was not found; if this is a user name, want tcp://user:password@host:1113`,
			"kurrentdb://admin:p@ssword?tls=false": "want kurrentdb://user:password@host:2113, with %40 for an @ in the password",
		} {
			err := connectBriefly(t, target, new(bytes.Buffer))
			require.ErrorContains(t, err, want)
			require.ErrorIs(t, err, context.DeadlineExceeded, target)
		}
	})
}

func TestATargetIsPrintedWithoutItsPassword(t *testing.T) {
	const whole = "tcp://admin:zqxwvk@node"
	for _, target := range []eventstore.Target{
		{Scheme: "tcp", User: "admin", Password: "zqxwvk"},
		{Scheme: whole},
		{Scheme: "tcp", Addr: whole},
		{Scheme: "kurrentdb", Addr: "a:1,admin:zqxwvk"},
		{Scheme: "tcp", Addr: "node", Settings: map[string]string{"password": "zqxwvk"}},
	} {
		var out bytes.Buffer
		_, err := eventstore.ConnectTarget(t.Context(), target, withoutHosts(&out)...)
		require.ErrorIs(t, err, eventstore.ErrArgument)
		slog.New(slog.NewJSONHandler(&out, nil)).InfoContext(t.Context(), "target", slog.Any("target", target))
		require.NotRegexp(t, mistyped.Password, fmt.Sprintf("%v %+[1]v %#[1]v %v %s", target, err, &out))
	}
}
