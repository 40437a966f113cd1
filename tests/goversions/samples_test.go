package goversions

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/tests/internal/samples"
)

// Go 1.26 had another implementation of encoding/json, and cannot build the release. So only a sample shows what it
// stored.
func TestTheSamplesOfEachGoOpen(t *testing.T) {
	for _, c := range []struct {
		version, commit string
		replayed        int
	}{
		{version: "go1.26", commit: "9619d14e", replayed: 2}, // its folded store had no Version
		{version: "go1.27", commit: "36aacaba"},
	} {
		t.Run(c.version, func(t *testing.T) {
			folder := t.TempDir()
			require.NoError(t, os.CopyFS(folder, os.DirFS("../../testdata/formats/"+c.commit+"/application")))

			db := filepath.Join(folder, "db")
			require.NoError(t, samples.Unpack(filepath.Join(db, "eventstore.db.gz"), db))
			open(t, folder, c.replayed)
		})
	}
}
