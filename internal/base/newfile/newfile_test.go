package newfile_test

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/base/newfile"
)

func TestWriteLeavesOnlyACompleteFile(t *testing.T) {
	folder := t.TempDir()
	name := filepath.Join(folder, "backup")
	require.ErrorIs(t, newfile.Write(name, func(*os.File) error { return io.ErrUnexpectedEOF }), io.ErrUnexpectedEOF)
	require.NoFileExists(t, name)

	err := newfile.Write(name, func(*os.File) error {
		return newfile.Write(name, func(w *os.File) error { // another program is faster
			_, err := io.WriteString(w, "first")
			return err
		})
	})
	require.ErrorContains(t, err, "exists: choose another name")
	require.ErrorContains(t, newfile.Write(name, nil), "exists: choose another name")
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	require.Equal(t, "first", string(data))
	files, err := os.ReadDir(folder)
	require.NoError(t, err)
	require.Len(t, files, 1)
}
