package main

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alecthomas/kong"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/cli/program"
	"github.com/goeventstore/eventstore/internal/testkit/memnet"
)

func TestCompletionDoesNotWaitForASilentServer(t *testing.T) {
	for url, list := range map[string]func(context.Context, *remote, program.Request) ([]string, error){
		"tcp://127.0.0.1:2113":                 streamNames,
		"kurrentdb://127.0.0.1:2113?tls=false": groupNames,
		"http://127.0.0.1:2113":                userNames,
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			silent, err := network.Listen("tcp", "127.0.0.1:2113")
			require.NoError(t, err)
			defer func() { require.NoError(t, silent.Close()) }()
			request := program.Request{Command: new(kong.Node), Given: map[string]string{"connect": url}}
			startedAt := time.Now()
			require.Empty(t, askServer(t.Context(), request, func(ctx context.Context, to *remote, r program.Request) ([]string, error) {
				to.dial = network.Dial
				return list(ctx, to, r)
			}))
			require.Equal(t, completionTimeout, time.Since(startedAt), url)
		})
	}
}

func TestAFailedCompletionPrintsNothing(t *testing.T) {
	t.Parallel() // it mostly waits
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, silent.Close()) })
	var out strings.Builder
	args := []string{"__complete-words", "read", "--connect", "tcp://" + silent.Addr().String(), "$"}
	require.Zero(t, run(t.Context(), args, stdio{out: &out, err: &out}))
	require.Empty(t, out.String())
}
