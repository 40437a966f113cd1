package main

import (
	"context"
	"io"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/cli/program"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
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

// stalledPipe is a pipe of Linux whose reader has stopped. It takes all of a write of up to 4 KiB or nothing, and as
// much of a longer write as fits.
type stalledPipe struct {
	text   locked.Text
	room   int
	closed <-chan struct{}
}

func (p *stalledPipe) Write(b []byte) (int, error) {
	if len(b) <= p.room {
		p.room -= len(b)
		return p.text.Write(b)
	}

	if len(b) > 4096 {
		_, _ = p.text.Write(b[:p.room])
	}
	<-p.closed
	return 0, io.ErrClosedPipe
}

func TestAnInterruptedTailSucceedsOnlyWithWholeLines(t *testing.T) {
	for name, tt := range map[string]struct {
		command tail
		size    int
		isCut   bool
	}{
		"last events":          {command: tail{Count: 200}},
		"table":                {command: tail{Count: 200, view: view{output: output{Output: "table"}}}},
		"from the start":       {command: tail{Count: 1, From: "start"}},
		"long last events":     {command: tail{Count: 200}, size: 5000, isCut: true},
		"long, from the start": {command: tail{Count: 1, From: "start"}, size: 5000, isCut: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				srv := eventstoretest.Run(t, eventstoretest.InMemory())
				events := make([]eventstore.EventData, 200)
				for i := range events {
					events[i] = eventstore.JSONEvent("placed", strings.Repeat("x", tt.size))
				}
				_, err := srv.Client(t).Append(t.Context(), "order-1", eventstore.NoStream, events)
				require.NoError(t, err)

				command := tt.command
				command.Connect = srv.URL()
				command.Stream = "order-1"
				command.Follow = true
				require.NoError(t, command.Validate())
				command.dial = srv.Dial

				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				pipe := &stalledPipe{room: 6001, closed: t.Context().Done()}
				err = command.Run(ctx, stdio{in: strings.NewReader(""), out: newPipeWriter(ctx, pipe)})

				require.Equal(t, tt.isCut, !strings.HasSuffix(pipe.text.String(), "\n"))
				if tt.isCut || runtime.GOOS == "windows" {
					require.ErrorIs(t, err, program.ErrAbandoned)
				} else {
					require.NoError(t, err)
				}
			})
		})
	}
}
