package server

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/messages/pb"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// After a scavenge, neither the file nor a new backup has the removed bytes. The first scavenge cannot write the new file and
// says so. The second finds no more events to remove, and still removes their bytes.
func TestAScavengeRemovesTheBytesFromTheFile(t *testing.T) {
	dir, secret := t.TempDir(), []byte("erase me")
	path := filepath.Join(dir, store.DiskFile)
	n := runOn(t, dir)
	p := n.peer(t)
	_, err := n.core.WriteEvent("s", core.ExpectAny, core.JSONEvent("t", bytes.Repeat(secret, 100_000)))
	require.NoError(t, err)
	p.appended("s", 0, "a")
	p.metadata("s", `{"$tb":1}`)
	before, err := os.Stat(path)
	require.NoError(t, err)

	obstacle := path + ".scavenging"
	require.NoError(t, os.MkdirAll(filepath.Join(obstacle, "folder"), 0o700))
	failed := p.scavenge("admin", "changeit")
	require.Equal(t, pb.ScavengeDatabaseCompleted_Failed, failed.GetResult())
	require.Contains(t, failed.GetError(), "scavenge again")
	p.appended("s", 1, "b")

	require.NoError(t, os.RemoveAll(obstacle))
	require.Equal(t, pb.ScavengeDatabaseCompleted_Success, p.scavenge("admin", "changeit").GetResult())
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	require.False(t, bytes.Contains(file, secret))
	require.Less(t, int64(len(file)), before.Size())
	require.False(t, bytes.Contains(n.download(t, "admin"), secret))
	p.appended("s", 2, "c")
	require.EqualValues(t, 3, n.restarted(t, dir).lastOf(t, "s"))
}
