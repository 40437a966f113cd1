package server

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/core"
)

// sendWrite sends a copy of a write to a node, which keeps the memory of its events.
func sendWrite(t *testing.T, n *core.Node, m messages.Append) messages.AppendCompleted {
	t.Helper()
	m.Events = slices.Clone(m.Events)
	a, err := n.Write(&m)
	require.NoError(t, err)
	return a
}

// requireWritten sends a write to a node and checks which event numbers its events have.
func requireWritten(t *testing.T, n *core.Node, m *messages.Append, first int64) {
	t.Helper()
	a := sendWrite(t, n, *m)
	require.Equal(t, messages.Success, a.Result)
	require.Equal(t, []int64{first, first + int64(len(m.Events)) - 1}, []int64{a.First, a.Last})
}

// TestALargeWriteIsRecognized checks that a repeated write with Any is not stored twice after a large write, whose ids
// need more memory than the server has for all ids, and neither is the large write.
func TestALargeWriteIsRecognized(t *testing.T) {
	for name, dir := range map[string]string{"memory": "", "disk": t.TempDir()} {
		t.Run(name, func(t *testing.T) {
			n := runOn(t, dir)
			small := &messages.Append{Stream: "small", Expected: core.ExpectAny, Events: events("ab")}
			large := &messages.Append{Stream: strings.Repeat("large", 100), Expected: core.ExpectAny}
			for range 10_000 {
				large.Events = append(large.Events, messages.NewEvent{ID: uuid.New(), Type: "t"})
			}
			requireWritten(t, n.core, small, 0)
			requireWritten(t, n.core, large, 0)
			requireWritten(t, n.core, small, 0)
			requireWritten(t, n.core, large, 0)
			requireWritten(t, n.core, &messages.Append{Stream: "small", Expected: core.ExpectAny, Events: events("c")}, 2)

			exact := *large
			exact.Expected = core.ExpectNoStream
			requireWritten(t, n.core, &exact, 0)

			changed := *large
			changed.Events = slices.Clone(large.Events)
			changed.Events[len(changed.Events)-1].ID = uuid.New()
			require.Equal(t, messages.WrongExpectedVersion, sendWrite(t, n.core, changed).Result)
			changed.Expected = core.ExpectNoStream
			require.Equal(t, messages.WrongExpectedVersion, sendWrite(t, n.core, changed).Result)
			longer := *large
			longer.Events = append(slices.Clone(large.Events), events("e")...)
			require.Equal(t, messages.WrongExpectedVersion, sendWrite(t, n.core, longer).Result)
		})
	}
}
