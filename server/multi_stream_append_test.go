package server

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/kills"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// The append to several streams comes after the large one, so it must find all of its events.
func TestSeveralStreamsWaitForALargeAppend(t *testing.T) {
	const size = 5000
	n := runOn(t, t.TempDir())
	for stream, events := range map[string]int{"checked": 0, "written": 1} {
		large := n.core.NewRequest()
		large.Command, large.Requester = messages.WriteEvents, &requester{func(*core.Outcome) {}}
		large.Write = messages.Append{Stream: stream, Expected: core.ExpectNoStream, Events: manyEvents(size)}
		n.core.Submit(large)
		s := &core.Several{Order: []int{0, 1}[:1+events], Parts: []core.Part{
			{Append: messages.Append{Stream: "other", Expected: core.ExpectAny, Events: manyEvents(1)}},
			{Append: messages.Append{Stream: stream, Expected: size - 1, Events: manyEvents(events)}},
		}}
		outcome, err := n.core.AppendSeveral(s)
		require.NoError(t, err)
		require.False(t, outcome.Failed(), stream)
		require.EqualValues(t, size-1+events, s.Parts[1].State)
	}
}

// Each state of the log on disk, which is what readers and the next start see, has both events of an append or neither.
func TestSeveralStreamsAreOneCommitOnDisk(t *testing.T) {
	dir := t.TempDir()
	n := runOn(t, dir)
	pair := func(a, b []messages.NewEvent) *core.Several {
		return &core.Several{Order: []int{0, 1}, Parts: []core.Part{
			{Append: messages.Append{Stream: "a", Expected: core.ExpectAny, Events: a}},
			{Append: messages.Append{Stream: "b", Expected: core.ExpectAny, Events: b}},
		}}
	}
	last := func() int64 {
		at := n.core.Store.Tip().Commit
		a, err := n.core.Store.Head("a", at)
		require.NoError(t, err)
		b, err := n.core.Store.Head("b", at)
		require.NoError(t, err)
		require.Equal(t, a.Last, b.Last)
		return a.Last
	}
	a, b := manyEvents(1), manyEvents(1)
	ended := make(chan error, 1)
	go func() {
		_, err := n.core.AppendSeveral(pair(a, b))
		ended <- err
	}()
	for len(ended) == 0 {
		last()
	}
	require.NoError(t, <-ended)

	n = n.restarted(t, dir)
	outcome, err := n.core.AppendSeveral(pair(a, b))
	require.NoError(t, err)
	require.False(t, outcome.Failed())
	require.Zero(t, last(), "a repeated append must store nothing")
}

var killedTogether = []string{"a", "b", "c"}

// appendSeveralForever appends the same number of events to each stream of killedTogether. After each append it prints
// the number of their last events. It returns after a failure.
func appendSeveralForever(s *Server) {
	for round := 0; ; round++ {
		several := new(core.Several)
		for part, stream := range killedTogether {
			events := manyEvents(1 + round%4*500)
			several.Parts = append(several.Parts, core.Part{Append: messages.Append{Stream: stream, Expected: core.ExpectAny, Events: events}})
			for range events {
				several.Order = append(several.Order, part)
			}
		}
		if outcome, err := s.core.AppendSeveral(several); err != nil || outcome.Failed() {
			fmt.Println("the append has failed:", outcome, err)
			return
		}
		fmt.Println(several.Parts[0].State)
	}
}

func TestKillsLeaveAppendsToSeveralStreamsWhole(t *testing.T) {
	testenv.FullLaneOnly(t)
	plan, dir := kills.Make(t, 10), t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute+time.Duration(plan.Kills)*2*time.Second)
	defer cancel()
	for range plan.Kills {
		p := startServed(ctx, t, severalStore, dir)
		require.True(t, p.lines.Scan(), "it did not append: %s", &p.stderr)
		time.AfterFunc(time.Duration(plan.Random.Int64N(int64(100*time.Millisecond))), func() { _ = p.Process.Kill() })
		line := p.lines.Text()
		for p.lines.Scan() {
			line = p.lines.Text()
		}
		require.Error(t, p.Wait())
		acknowledged, err := strconv.ParseInt(line, 10, 64)
		require.NoError(t, err)

		s, err := Start(Config{DB: dir, HTTP: Off})
		require.NoError(t, err)
		var last []int64
		for _, stream := range killedTogether {
			info, err := s.core.View().Info(stream)
			require.NoError(t, err)
			last = append(last, info.Last)
		}
		require.NoError(t, s.Close())
		require.Equal(t, []int64{last[0], last[0], last[0]}, last)
		require.GreaterOrEqual(t, last[0], acknowledged)
	}
}
