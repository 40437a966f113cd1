package store

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestAReadEndsWhileAnotherBegins holds the gate, as a Begin does that waits for a new mapping of the file. The mapping
// waits for the open read, and so does Close.
func TestAReadEndsWhileAnotherBegins(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, DiskFile)
	require.NoError(t, createDisk(dir, path, 100))
	db, _, err := openBolt(path, 0)
	require.NoError(t, err)
	tx, err := db.begin(false)
	require.NoError(t, err)
	db.gate.Lock()
	defer db.gate.Unlock()
	db.endRead(tx)
	require.NoError(t, db.DB.Close())
}
