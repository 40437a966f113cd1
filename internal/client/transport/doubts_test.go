package transport

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages"
)

func TestDoubtsKeepTheLatestAppendsInBoundedMemory(t *testing.T) {
	const anyVersion = -2
	m := &messages.Append{Stream: "s", Expected: anyVersion, Events: make([]messages.NewEvent, 1)}
	numbered := func(n int) *messages.Append {
		binary.BigEndian.PutUint64(m.Events[0].ID[:], uint64(n))
		return m
	}

	var d Doubts
	for n := range 3*MaxDoubts + 1 {
		d.Add(numbered(n), time.Unix(int64(n), 0))

		oldest := max(0, n-MaxDoubts+1)
		if sentAfter, _ := d.Find(numbered(oldest)); sentAfter.Unix() != int64(oldest) {
			t.Fatalf("after append %d, append %d has the time %v", n, oldest, sentAfter)
		}
	}
	require.LessOrEqual(t, len(d.newer)+len(d.older), 2*MaxDoubts)
}
