package batches_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/internal/testkit/scripted"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server"
)

// appendLoad keeps a number of appends pending. Each has one event of JSONEvent, with 256 bytes.
type appendLoad struct {
	pending  int
	callers  bool // a goroutine for each pending append, instead of one that calls AppendAsync
	exact    bool // exact versions instead of Any; not with callers
	oneByOne bool // Any and ids of the caller, so that each append is a request and is sent at once
	spread   bool // each pending append is for another stream
}

// run makes n appends, and returns how long they took.
func (l appendLoad) run(tb testing.TB, c *eventstore.Client, stream string, n int) time.Duration {
	tb.Helper()
	ctx, text := tb.Context(), any(strings.Repeat("x", 254))
	streams, events := make([]string, l.pending), make([]eventstore.EventData, l.pending)
	for i := range streams {
		streams[i] = stream
		if l.spread {
			streams[i] = fmt.Sprint(stream, "-", i)
		}
	}
	next := func(slot int) []eventstore.EventData {
		if events[slot] = eventstore.JSONEvent("happened", text); l.oneByOne {
			binary.LittleEndian.PutUint64(events[slot].ID[:], rand.Uint64())
		}
		return events[slot : slot+1]
	}
	check := func(_ eventstore.WriteResult, err error) {
		if err != nil {
			tb.Error(err)
		}
	}
	begun := time.Now()
	if l.callers {
		var made atomic.Int64
		var group sync.WaitGroup
		for slot := range l.pending {
			group.Go(func() {
				for made.Add(1) <= int64(n) {
					check(c.Append(ctx, streams[slot], eventstore.Any, next(slot)))
				}
			})
		}
		group.Wait()
		return time.Since(begun)
	}
	writes := make([]*eventstore.PendingWrite, l.pending)
	for i := range n + l.pending {
		slot, expected := i%l.pending, eventstore.Any
		if writes[slot] != nil {
			check(writes[slot].Wait(ctx))
		}
		if l.exact && !l.oneByOne {
			expected = eventstore.ExpectedVersion(i - 1)
		}
		if i < n {
			writes[slot] = c.AppendAsync(ctx, streams[slot], expected, next(slot))
		}
	}
	return time.Since(begun)
}

// costly plays a server that handles one request at a time. It spends 50 µs on each request and 13 µs on each event, as
// a real 23.10.6 on two cores does. It stores nothing.
func costly(spend func(time.Duration)) func(p *scripted.Peer) {
	return func(p *scripted.Peer) {
		var m messages.Append
		var names messages.Names
		var reply []byte
		lengths := make(map[string]int64)
		p.Reader = messages.NewReader(p.Conn, 512<<10) // a batch fits
		for {
			f, err := p.Reader.Next()
			if err == nil && f.Command == messages.HeartbeatResponse {
				continue
			}
			begun := time.Now()
			if err != nil || f.Command != messages.WriteEvents || m.Decode(f.Body, &names) != nil {
				return
			}
			first := lengths[m.Stream]
			lengths[m.Stream] += int64(len(m.Events))
			reply, _ = messages.AppendFrame(reply[:0], f.ID, nil, &messages.AppendCompleted{First: first, Last: lengths[m.Stream] - 1})
			spend(time.Duration(50+13*len(m.Events))*time.Microsecond - time.Since(begun))
			_, _ = p.Conn.Write(reply) // if this fails, the next read fails too
		}
	}
}

// startCostly serves one connection with costly, in real time. It returns the target.
func startCostly(b *testing.B) string {
	b.Helper()
	l, err := new(net.ListenConfig).Listen(b.Context(), "tcp", "127.0.0.1:0")
	require.NoError(b, err)
	scripted.Serve(b, l, scripted.Identified(costly(func(d time.Duration) {
		for until := time.Now().Add(d); time.Now().Before(until); { //nolint:revive // Sleep is not exact enough
		}
	})))
	return "tcp://" + l.Addr().String()
}

func startEmbedded(b *testing.B) string {
	b.Helper()
	srv, err := server.Start(server.Config{})
	require.NoError(b, err)
	b.Cleanup(func() { _ = srv.Close() })
	return srv.URL()
}

// BenchmarkPendingAppends compares appends in batches with appends without them, and with appends that have ids of the
// caller. These are sent at once, without order. The server runs in the same process.
func BenchmarkPendingAppends(b *testing.B) {
	for _, s := range []struct {
		name      string
		start     func(*testing.B) string
		roundTrip time.Duration
	}{
		{"embedded", startEmbedded, 0},
		{"costly", startCostly, 0},
		{"embedded50ms", startEmbedded, 50 * time.Millisecond},
		{"costly50ms", startCostly, 50 * time.Millisecond},
	} {
		for _, l := range []struct {
			name string
			appendLoad
		}{
			{"callers1", appendLoad{pending: 1, callers: true}},
			{"callers4", appendLoad{pending: 4, callers: true}},
			{"callers128", appendLoad{pending: 128, callers: true}},
			{"callers1024", appendLoad{pending: 1024, callers: true}},
			{"async128", appendLoad{pending: 128}},
			{"async1024", appendLoad{pending: 1024}},
			{"streams128", appendLoad{pending: 128, callers: true, spread: true}},
			{"streams1024", appendLoad{pending: 1024, spread: true}},
		} {
			for _, way := range []string{"noBatches", "ownIDs", "batches"} {
				b.Run(s.name+"/"+l.name+"/"+way, func(b *testing.B) {
					distance := faultnet.Distance{Inner: faultnet.TCP{}, RoundTrip: s.roundTrip}
					c, err := eventstore.Connect(b.Context(), s.start(b), eventstore.WithDialer(distance.Dial), eventstore.WithBatches(way == "batches"))
					require.NoError(b, err)
					b.Cleanup(func() { _ = c.Close() })
					l.oneByOne = way == "ownIDs"
					l.run(b, c, "bench", min(b.N, l.pending)) // buffers grow
					b.ReportAllocs()
					b.ResetTimer()
					b.ReportMetric(float64(b.N)/l.run(b, c, "bench", b.N).Seconds(), "appends/s")
				})
			}
		}
	}
}
