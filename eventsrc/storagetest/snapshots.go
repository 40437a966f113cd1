package storagetest

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/eventsrc"
)

// RunSnapshots tests a snapshot storage. Every call of open must return a storage with the same underlying data, as if
// another process had opened it.
func RunSnapshots(t *testing.T, open func(t *testing.T) eventsrc.SnapshotStorage) {
	t.Helper()
	all := func(storage eventsrc.SnapshotStorage, name string) (found []eventsrc.Snapshot) {
		for s, err := range storage.Snapshots(t.Context(), name) {
			require.NoError(t, err)
			found = append(found, s)
		}
		return found
	}
	snapshot := func(sequence int64) eventsrc.Snapshot {
		created := time.Date(2026, 12, 24, 18, 0, 0, 123456700, time.UTC)
		return eventsrc.Snapshot{
			Sequence: sequence, Event: uuid.New(), Time: created, Version: "3.1a2b3c4d",
			Values: map[string]eventsrc.SnapshotValue{
				"":  {Value: json.RawMessage(`{"Owner":"é","Cents":5}`), Sequence: sequence, Time: created},
				"b": {Deleted: true, Sequence: 1, Time: created},
			},
		}
	}

	t.Run("the last ones are kept", func(t *testing.T) {
		name := newStream()
		require.Empty(t, all(open(t), name))

		var stored []eventsrc.Snapshot
		for i := range int64(7) {
			s := snapshot(i * 10)
			require.NoError(t, open(t).Store(t.Context(), name, s, 3))
			stored = append([]eventsrc.Snapshot{s}, stored...)
			found := all(open(t), name)
			require.GreaterOrEqual(t, len(found), min(len(stored), 3))
			require.Equal(t, stored[:len(found)], found, "the one that was stored last comes first")
		}

		for s, err := range open(t).Snapshots(t.Context(), name) { // check that breaking out early is safe
			require.NoError(t, err)
			require.Equal(t, stored[0], s)
			break
		}
	})

	t.Run("any name", func(t *testing.T) {
		prefix := newStream()
		for i, name := range []string{"-", "a/b?c#d", "é€😀", `"'`, "%41", "A", "a", "a:b", "a*", strings.Repeat("x", 300)} {
			s := snapshot(int64(i))
			require.NoError(t, open(t).Store(t.Context(), prefix+name, s, 1), "%q", name)
			require.Equal(t, s, all(open(t), prefix+name)[0], "%q", name)
		}
	})

	t.Run("a large one", func(t *testing.T) {
		name, s := newStream(), snapshot(5)
		s.Values["large"] = eventsrc.SnapshotValue{Value: json.RawMessage(`"` + strings.Repeat("x", 300_000) + `"`), Time: s.Time}
		require.NoError(t, open(t).Store(t.Context(), name, s, 1))
		require.Equal(t, s, all(open(t), name)[0])
	})

	t.Run("contexts that have ended", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		name := newStream()
		require.ErrorIs(t, open(t).Store(ctx, name, snapshot(1), 1), context.Canceled)
		for _, err := range open(t).Snapshots(ctx, name) {
			require.ErrorIs(t, err, context.Canceled)
		}
		require.Empty(t, all(open(t), name))
	})
}
