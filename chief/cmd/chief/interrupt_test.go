package main

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/cli/program"
)

func TestInterruptEndsACommandWhoseOutputIsAFullPipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		unread, pipe := io.Pipe()
		defer func() { require.NoError(t, unread.Close()) }()

		start := time.Now()
		require.Equal(t, exitFailed, run(ctx, []string{"version"}, process{out: pipe, err: pipe}))
		require.Equal(t, time.Minute+program.OutputTimeout, time.Since(start))
	})
}
