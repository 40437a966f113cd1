package main

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventstoretest"
	"github.com/goeventstore/eventstore/internal/testkit/locked"
	"github.com/goeventstore/eventstore/server"
)

// BenchmarkImport imports streams of ten events into an embedded server in the same process.
func BenchmarkImport(b *testing.B) {
	for _, size := range []struct{ streams, lines int }{{2000, 1}, {100, 100}} {
		b.Run(fmt.Sprintf("events=%d/lines=%d", 10*size.streams, size.lines), func(b *testing.B) {
			source := eventstoretest.Run(b, eventstoretest.ForceEmbedded())
			client := source.Client(b)
			type line struct {
				Article string
				Count   int
			}
			order := slices.Repeat([]line{{"Stühle aus Eiche", 4}}, size.lines)
			for stream := range size.streams {
				events := make([]eventstore.EventData, 10)
				for i := range events {
					events[i] = eventstore.JSONEvent("ordered", order)
				}
				_, err := client.Append(b.Context(), fmt.Sprint("order-", stream), eventstore.NoStream, events)
				require.NoError(b, err)
			}

			file := filepath.Join(b.TempDir(), "all.jsonl")
			runOn(b, "tcp://"+client.State().Addr, "export", file)

			for b.Loop() {
				target, err := server.Start(server.Config{})
				require.NoError(b, err)
				runOn(b, target.URL(), "import", file)
				require.NoError(b, target.Close())
			}
		})
	}
}

func runOn(b *testing.B, url, command, file string) {
	b.Helper()
	var stderr locked.Text
	args := []string{command, file, "--connect", strings.Replace(url, "://", "://admin:changeit@", 1)}
	require.Zero(b, run(b.Context(), args, stdio{out: io.Discard, err: &stderr}), stderr.String())
}
