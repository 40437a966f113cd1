package main

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/cli/program"
)

// fullPipe returns a writer that blocks until the end of the test.
func fullPipe(t *testing.T) io.Writer {
	t.Helper()
	r, w := io.Pipe()
	t.Cleanup(func() { require.NoError(t, r.Close()) })
	return w
}

func TestInterruptEndsACommandWhoseOutputIsAFullPipe(t *testing.T) {
	for name, args := range map[string][]string{
		"output": {"version"},
		"error":  {"salvage", "--db", t.TempDir(), "--to", t.TempDir()},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			pipe := fullPipe(t) // for both, as with 2>&1

			start := time.Now()
			require.NotZero(t, run(ctx, args, stdio{out: pipe, err: pipe}), name)
			require.Equal(t, time.Minute+program.OutputTimeout, time.Since(start), name)
		})
	}
}

func TestInterruptIsTheNormalEndOfTailAlsoWithAFullPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		srv := eventstoretest.Run(t, eventstoretest.InMemory())
		_, err := srv.Client(t).AppendOne(t.Context(), "order-1", eventstore.NoStream, eventstore.JSONEvent("placed", 1))
		require.NoError(t, err)

		command := tail{connection: connection{Connect: srv.URL()}, Stream: "order-1", Count: 1, Follow: true}
		require.NoError(t, command.check())
		command.dial = srv.Dial

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, command.Run(ctx, stdio{in: strings.NewReader(""), out: newPipeWriter(ctx, fullPipe(t))}))
	})
}
