package arch_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each Go file that docs/maintainers/design.md names exists. A name without its folder stands for any file with that name.
func TestFilesThatTheDesignNamesExist(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	design, err := os.ReadFile(filepath.Join(root, "docs/maintainers/design.md"))
	require.NoError(t, err)
	missing := make(map[string]bool)
	for _, match := range regexp.MustCompile("`([a-z0-9_/]+\\.go)`").FindAllStringSubmatch(string(design), -1) {
		missing["/"+match[1]] = true
	}
	require.Greater(t, len(missing), 10)
	err = filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		for name := range missing {
			if strings.HasSuffix(filepath.ToSlash(path), name) {
				delete(missing, name)
			}
		}
		return err
	})
	require.NoError(t, err)
	require.Empty(t, missing)
}
