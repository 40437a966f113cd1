package samples

import (
	"context"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
	"github.com/goeventstore/eventstore/listener"
)

// fullLaneOnly has the folders whose samples mostly repeat the formats of earlier ones. What is new in them has its own tests in the
// fast lane.
var fullLaneOnly = []string{"5b6692f7", "5b6692f7-ids", "36aacaba"}

// Each runs a test for every sample of a format. The root is the folder testdata/formats; the samples of a commit are
// in the folder with its name. The test gets the folder of the sample and what stores of checkpoints have there.
func Each(t *testing.T, root, format string, test func(t *testing.T, folder string, all []Checkpoint)) {
	t.Helper()
	folders, err := filepath.Glob(filepath.Join(root, "*", format))
	require.NoError(t, err)
	require.NotEmpty(t, folders, "there is no sample of the format %s", format)
	for _, folder := range folders {
		commit := filepath.Dir(folder)
		t.Run(filepath.Base(commit), func(t *testing.T) {
			if slices.Contains(fullLaneOnly, filepath.Base(commit)) {
				testenv.FullLaneOnly(t)
			}
			all, err := ReadCheckpoints(commit)
			require.NoError(t, err)
			require.NotEmpty(t, all)
			test(t, folder, all)
		})
	}
}

// Check compares the checkpoints in a store with those that were saved.
func Check(t *testing.T, store listener.Store, all []Checkpoint) {
	t.Helper()
	for _, c := range all {
		at, err := store.Load(t.Context(), c.Name)
		if c.None {
			require.ErrorIs(t, err, listener.ErrNoCheckpoint, c.Name)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, c.At, at, c.Name)
	}
}

// Move saves for each name the checkpoint of the next one.
func Move(t *testing.T, store listener.Store, all []Checkpoint) {
	t.Helper()
	for i, c := range all {
		require.NoError(t, store.Save(t.Context(), c.Name, all[(i+1)%len(all)].At))
	}
}

// CheckMoved checks what Move has saved.
func CheckMoved(t *testing.T, store listener.Store, all []Checkpoint) {
	t.Helper()
	for i, c := range all {
		at, err := store.Load(t.Context(), c.Name)
		require.NoError(t, err)
		require.Equal(t, all[(i+1)%len(all)].At, at, c.Name)
	}
}

// CheckLeases checks that a new owner gets the leases that were released or have expired, and does not get those that
// are held.
func CheckLeases(t *testing.T, store listener.Leaser, all []Checkpoint) {
	t.Helper()
	for _, c := range all {
		if c.Lease == "held" {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_, err := store.Acquire(ctx, c.Name, "me", time.Minute)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded, c.Name)
			continue
		}
		l, err := store.Acquire(t.Context(), c.Name, "me", time.Minute)
		require.NoError(t, err)
		at, err := l.Load(t.Context(), c.Name)
		require.NoError(t, err)
		require.Equal(t, c.At, at)
		require.NoError(t, l.Save(t.Context(), c.Name, eventstore.After(1000)))
		require.NoError(t, l.Save(t.Context(), c.Name, c.At))
		require.NoError(t, l.Release(t.Context()))
	}
}

// CheckID checks that a store has the checkpoint IDName with the id of SampleEvent.
func CheckID(t *testing.T, store listener.Store, all []Checkpoint) {
	t.Helper()
	Check(t, store, all)
	require.NoError(t, Listen(t.Context(), store, SampleEvent))
	require.ErrorContains(t, Listen(t.Context(), store, uuid.New()), "had the id "+SampleEvent.String())
}
