package main

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCompletionDoesNotWaitForASilentServer(t *testing.T) {
	t.Parallel() // it mostly waits
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, silent.Close()) })
	for _, line := range []string{"read --connect tcp://ADDR", "groups info --connect kurrentdb://ADDR?tls=false", "users enable --connect http://ADDR"} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			args := strings.Fields("__complete-words " + strings.Replace(line, "ADDR", silent.Addr().String(), 1))
			var out strings.Builder
			begun := time.Now()
			require.Zero(t, run(t.Context(), append(args, "$"), streams{out: &out, err: &out}))
			require.Less(t, time.Since(begun), connectLimit/2)
			require.Empty(t, out.String())
		})
	}
}
