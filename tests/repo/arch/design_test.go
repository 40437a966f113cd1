package arch_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each Go file that docs/maintainers/design.md names exists. A name with a directory is the whole path from the root of the
// repository, and a name without one stands for any file with that name.
func TestFilesThatTheDesignNamesExist(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	design, err := os.ReadFile(filepath.Join(root, "docs/maintainers/design.md"))
	require.NoError(t, err)
	missing := make(map[string]bool)
	for _, match := range regexp.MustCompile("`([a-z0-9_/]+\\.go)`").FindAllStringSubmatch(string(design), -1) {
		missing[match[1]] = true
	}
	require.Greater(t, len(missing), 10)
	err = fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		delete(missing, path)
		delete(missing, d.Name())
		return nil
	})
	require.NoError(t, err)
	require.Empty(t, missing)
}
