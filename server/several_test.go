package server

import (
	"testing"

	"github.com/stretchr/testify/require"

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
	folder := t.TempDir()
	n := runOn(t, folder)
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

	n = n.restarted(t, folder)
	outcome, err := n.core.AppendSeveral(pair(a, b))
	require.NoError(t, err)
	require.False(t, outcome.Failed())
	require.Zero(t, last(), "a repeated append must store nothing")
}
