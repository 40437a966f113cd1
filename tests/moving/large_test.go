//go:build unix

package moving_test

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/persistent"
)

// A large database has streams with ten events each. They are written in blocks of streams, one event of each stream in
// turn, so neighbours in $all are always in different streams.
const (
	eventsOfStream = 10
	streamsOfBlock = 1000
	eventsOfBlock  = eventsOfStream * streamsOfBlock
	categories     = 10
)

// largeEvent returns the event with an index in $all. It has about 200 bytes.
func largeEvent(index int) (stream string, number int64, e eventstore.EventData) {
	s, n := index/eventsOfBlock*streamsOfBlock+index%streamsOfBlock, index%eventsOfBlock/streamsOfBlock
	e = eventstore.EventData{ID: uuid.UUID{0: 1}, Type: "noted", JSON: true, Metadata: []byte(`{"user":"ada"}`)}
	binary.BigEndian.PutUint64(e.ID[8:], uint64(index))
	if e.Data = fmt.Appendf(nil, `{"account": %d, "number": %d, "text": "%0160d"}`, s, n, 0); n%5 == 0 {
		e.Type, e.JSON, e.Data, e.Metadata = "scanned", false, bytes.Repeat(append(e.ID[:], 0xff), 12), nil
	}
	return fmt.Sprintf("account%d-%d", s%categories, s), int64(n), e
}

// fill writes a large database. It returns the position of one event in a thousand.
func fill(t *testing.T, n *node, events int) (positions []eventstore.Position) {
	t.Helper()
	for begin := 0; begin < events; begin += streamsOfBlock {
		var pending []*eventstore.PendingWrite
		for i := range streamsOfBlock {
			stream, number, e := largeEvent(begin + i)
			pending = append(pending, n.tcp.AppendAsync(t.Context(), stream, eventstore.ExpectedVersion(number-1), []eventstore.EventData{e}))
		}
		for i, p := range pending {
			written, err := p.Wait(t.Context())
			require.NoError(t, err)
			if i == 0 {
				positions = append(positions, written.Position)
			}
		}
	}
	return positions
}

// requireFilled checks that $all has each event of a large database once, and no other. It returns a checksum of their order.
func requireFilled(t *testing.T, n *node, events int) (order uint64) {
	t.Helper()
	seen, count := make([]bool, events), 0
	for r, err := range n.tcp.ReadAll(t.Context(), eventstore.Start, eventstore.RawLinks(), eventstore.Borrowed(), eventstore.PageSize(4096)) {
		require.NoError(t, err)
		if e := r.Event; strings.HasPrefix(e.Stream, "account") {
			index := binary.BigEndian.Uint64(e.ID[8:])
			stream, number, want := largeEvent(int(index))
			if index >= uint64(events) || seen[index] || e.Stream != stream || e.Number != number || e.ID != want.ID || e.Type != want.Type ||
				e.JSON != want.JSON || !bytes.Equal(e.Data, want.Data) || !bytes.Equal(e.Metadata, want.Metadata) {
				t.Fatalf("after %d events, $all has %+v", count, e)
			}
			seen[index], count, order = true, count+1, order*1_000_003+index
		}
	}
	require.Equal(t, events, count)
	return order
}

// The command, the target and the source are killed while thousands of appends are in flight.
func TestMoveWithKills(t *testing.T) {
	testenv.FullLaneOnly(t) // the fast lane has TestMove
	const events = 5 * eventsOfBlock
	from, plan := startNode(t, nodeConfig{Dialect: "3.9.4"}), kills.Make(t, 4)
	fill(t, from, events)
	order, size := requireFilled(t, from, events), from.end().Commit
	for _, c := range []struct {
		dialect  string
		protocol protocol
		ordered  bool
	}{{"4.1", overTCP, true}, {"23.10", overGRPC, true}, {"26.1", overGRPC, true}, {"23.10", overGRPC, false}} {
		t.Run(fmt.Sprintf("%s,%v,ordered=%v", c.dialect, c.protocol, c.ordered), func(t *testing.T) {
			to := startNode(t, nodeConfig{Dialect: c.dialect})
			source, target := from.relay(overTCP, 0), to.relay(c.protocol, 0)
			start := func() *process {
				return command(t).start(t, "copy", "--all", fmt.Sprint("--unordered=", !c.ordered), "--connect", source.target(), "--to", target.target())
			}
			p := start()
			for i := range plan.Kills {
				goal := size * int64(i) / int64(plan.Kills+1)
				goal += 10_000 + plan.Random.Int64N(size/int64(plan.Kills+1))
				for to.end().Commit < goal {
					select {
					case <-p.done:
						require.NoError(t, p.wait())
						goal = 0
					case <-time.After(2 * time.Millisecond): // only to leave the processor to the copy
					}
				}
				switch victims[i%len(victims)] {
				case theCommand:
					p.kill()
					p = start()
				case theTarget:
					to.restart()
				case theSource:
					from.restart()
				default:
					target.cut()
				}
			}
			require.NoError(t, p.wait())
			require.Equal(t, c.ordered, requireFilled(t, to, events) == order, "the order")
		})
	}
}

// TestFigures prints the figures of bench/README.md, "Moving data". The variable EVENTS has the sizes, such as
// 100000,1000000. It fails only if a copy is wrong.
func TestFigures(t *testing.T) {
	testenv.FullLaneOnly(t) // the fast lane has TestMove
	for size := range strings.SplitSeq(cmp.Or(os.Getenv("EVENTS"), "10000"), ",") {
		events, err := strconv.Atoi(size)
		require.True(t, err == nil && events > 0 && events%eventsOfBlock == 0, "EVENTS must have multiples of %d, got %q", eventsOfBlock, size)
		t.Run(size, func(t *testing.T) {
			t.Run("rates", func(t *testing.T) { measureRates(t, events) })
			t.Run("downtime", func(t *testing.T) { measureDowntime(t, events) })
		})
	}
}

// usage describes the resources that a process has used.
func (r *process) usage(events int) string {
	state := r.cmd.ProcessState
	peak := int64(state.SysUsage().(*syscall.Rusage).Maxrss) //nolint:unconvert // it has 32 bits on some systems
	if runtime.GOOS != "darwin" {
		peak <<= 10
	}
	return fmt.Sprintf("%3d µs of CPU for an event, peak memory %4d MiB", (state.UserTime()+state.SystemTime()).Microseconds()/int64(events), peak>>20)
}

func measureRates(t *testing.T, events int) {
	t.Helper()
	program, from := command(t), startNode(t, nodeConfig{Dialect: "4.1"})
	fill(t, from, events)
	order := requireFilled(t, from, events)
	measure := func(what, target string, args ...string) {
		began := time.Now()
		p := program.start(t, append(args, "--all", "--connect", from.direct(overTCP), "--to", target)...)
		require.NoError(t, p.wait())
		took := time.Since(began).Seconds()
		t.Logf("%-42s %6.1f s, %7.0f events a second, %s", what, took, float64(events)/took, p.usage(events))
	}
	to := startNode(t, nodeConfig{Dialect: "23.10"})
	measure("copy --unordered to 23.10 over gRPC", to.direct(overGRPC), "copy", "--unordered")
	requireFilled(t, to, events)
	to.close()

	latencies := []time.Duration{0}
	if events <= 100_000 {
		latencies = append(latencies, 20*time.Millisecond)
	}
	for _, latency := range latencies {
		for _, c := range []struct {
			dialect  string
			protocol protocol
		}{{"23.10", overTCP}, {"23.10", overGRPC}, {"26.1", overGRPC}} {
			to := startNode(t, nodeConfig{Dialect: c.dialect})
			what, target := fmt.Sprintf("to %s over %v", c.dialect, c.protocol), to.direct(c.protocol)
			if latency > 0 {
				what, target = fmt.Sprint(what, " at ", latency), to.relay(c.protocol, latency).target()
			}
			measure("copy "+what, target, "copy")
			require.Equal(t, order, requireFilled(t, to, events), "the order")
			if c.dialect == "26.1" {
				measure("verify "+what, target, "verify")
			}
			to.close()
		}
	}
}

// addFiftyGroups creates ten groups of each kind, at places from the start to the end. Each has a checkpoint and a parked message.
func addFiftyGroups(t *testing.T, n *node, positions []eventstore.Position) {
	t.Helper()
	events := len(positions) * streamsOfBlock
	for i := range 50 {
		tenths, g, s := i/5, group{eventstore.AllStreams, fmt.Sprint("workers", i)}, persistent.DefaultSettings()
		s.CheckpointAfter, s.CheckpointMin, s.CheckpointMax = persistent.Never, 1, 1
		switch s.From = eventstore.AtPosition(positions[len(positions)*tenths/10]); i % 5 {
		case 0:
			g.stream, _, _ = largeEvent(events * tenths / 10)
			s.From = eventstore.At(int64(tenths / 2))
		case 1:
			g.stream, s.From, s.RawLinks = fmt.Sprint("$ce-account", tenths), eventstore.At(int64(events/categories*tenths/10)), tenths%2 == 0
		case 2:
			g.stream, s.From = "$et-noted", eventstore.At(int64(events*8/10*tenths/10))
		case 3:
			s.Where, s.CheckpointMax = eventstore.StreamPrefix(fmt.Sprint("account", tenths)), 1_000_000_000 // a filter moves a checkpoint by itself
		}
		require.NoError(t, persistent.Create(t.Context(), n.clientFor(g.stream), g.stream, g.name, s))
		sub, err := g.join(t.Context(), n, 3)
		require.NoError(t, err)
		for _, action := range []persistent.Action{persistent.ActionPark, persistent.ActionSkip, persistent.ActionSkip} {
			m, err := sub.Recv(t.Context())
			require.NoError(t, err)
			require.NoError(t, m.Nack(t.Context(), action, "failed"))
		}
		require.NoError(t, sub.Close())
	}
}

func measureDowntime(t *testing.T, events int) {
	t.Helper()
	ctx := t.Context()
	from, to := startNode(t, nodeConfig{Dialect: "23.10", Projections: true}), startNode(t, nodeConfig{Dialect: "26.1", Projections: true})
	positions := fill(t, from, events)
	addFiftyGroups(t, from, positions)
	began := time.Now()
	p := command(t).start(t, "copy", "--all", "--follow", "--connect", from.direct(overGRPC), "--to", to.direct(overGRPC))
	require.NoError(t, p.caughtUp())
	caughtUp := time.Since(began)
	for i := range 100 { // the last work of the writers
		_, err := from.tcp.AppendOne(ctx, fmt.Sprint("order-", i), eventstore.Any, eventstore.JSONEvent("noted", i))
		require.NoError(t, err)
	}
	stopped := time.Now()
	require.NoError(t, errors.Join(p.cmd.Process.Signal(os.Interrupt), p.wait()))
	t.Logf("copy --follow with projections and 50 groups: caught up after %.1f s, downtime %.2f s, %s",
		caughtUp.Seconds(), time.Since(stopped).Seconds(), p.usage(events))
	require.Equal(t, requireFilled(t, from, events), requireFilled(t, to, events), "the order")
	groups, err := to.admin.Groups(ctx)
	require.NoError(t, err)
	require.Len(t, groups, 50)
}
