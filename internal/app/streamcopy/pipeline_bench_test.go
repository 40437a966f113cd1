package streamcopy_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/server"
)

// interleave appends events of 200 bytes to streams in turn, and soft-deletes every n-th stream after its last one.
func interleave(tb testing.TB, c *eventstore.Client, streams, eventsOfEach, deleteEvery int) {
	tb.Helper()
	event := eventstore.EventData{Type: "added", Data: []byte(strings.Repeat("x", 200))}
	deletion := eventstore.EventData{Type: "$metadata", JSON: true, Data: []byte(`{"$tb":9223372036854775807}`)}
	for number := range eventsOfEach {
		var pending []*eventstore.PendingWrite
		for s := range streams {
			name := fmt.Sprint("größe-", s)
			pending = append(pending, c.AppendAsync(tb.Context(), name, eventstore.Any, []eventstore.EventData{event}))
			if number == eventsOfEach-1 && deleteEvery > 0 && s%deleteEvery == 0 {
				pending = append(pending, c.AppendAsync(tb.Context(), "$$"+name, eventstore.Any, []eventstore.EventData{deletion}))
			}
		}
		for _, w := range pending {
			_, err := w.Wait(tb.Context())
			require.NoError(tb, err)
		}
	}
}

type sockets struct{}

func (sockets) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// BenchmarkOrderedCopy copies 100,000 events between two servers on disk. The latency applies to both.
func BenchmarkOrderedCopy(b *testing.B) {
	quiet := eventstore.WithLogger(slog.New(slog.DiscardHandler))
	start := func(b *testing.B) *server.Server {
		b.Helper()
		s, err := server.Start(server.Config{DB: b.TempDir()})
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, s.Close()) })
		return s
	}
	connect := func(b *testing.B, s *server.Server, protocol string, latency time.Duration) *eventstore.Client {
		b.Helper()
		target, dial := s.AdminURL(), sockets{}.Dial
		if protocol == "gRPC" {
			target = strings.Replace(s.HTTPURL(), "http://", "kurrentdb://admin:changeit@", 1) + "?tls=false"
		}
		if latency > 0 {
			dial = faultnet.Distance{Inner: sockets{}, RoundTrip: latency}.Dial
		}
		c, err := eventstore.Connect(b.Context(), target, quiet, eventstore.WithDialer(dial))
		require.NoError(b, err)
		b.Cleanup(func() { require.NoError(b, c.Close()) })
		return c
	}
	for _, shape := range []struct{ streams, eventsOfEach, deleteEvery int }{{10_000, 10, 0}, {100_000, 1, 0}, {50_000, 2, 2}} {
		from := start(b)
		interleave(b, connect(b, from, "TCP", 0), shape.streams, shape.eventsOfEach, shape.deleteEvery)
		for _, latency := range []time.Duration{0, 20 * time.Millisecond} {
			for _, protocol := range []string{"TCP", "gRPC"} {
				b.Run(fmt.Sprintf("streams=%d/deleteEvery=%d/%v/%s", shape.streams, shape.deleteEvery, latency, protocol), func(b *testing.B) {
					source := streamcopy.Server{Client: connect(b, from, protocol, latency)}
					for b.Loop() {
						target := streamcopy.Server{Client: connect(b, start(b), protocol, latency)}
						_, err := runJob(b.Context(), copyJob{From: source, To: target})
						require.NoError(b, err)
					}
					b.ReportMetric(float64(b.N*shape.streams*shape.eventsOfEach)/b.Elapsed().Seconds(), "events/s")
				})
			}
		}
	}
}
