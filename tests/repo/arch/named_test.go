package arch_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The tests that documents name must exist. In a line with -run, and before "...", the beginning of a name is enough.
func TestTestsThatDocumentsNameExist(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	tests := make(map[string]bool)
	documents := []string{filepath.Join(root, ".ci", "long-tests")}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules" || d.Name() == "testdata"):
			return filepath.SkipDir
		case path == filepath.Join(root, "docs", "guide"): // its tests are those that the reader writes
			return filepath.SkipDir
		case strings.HasSuffix(path, ".md") && strings.HasPrefix(path, filepath.Join(root, "docs")):
			documents = append(documents, path)
		case strings.HasSuffix(path, "_test.go"):
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				return err
			}
			for _, d := range file.Decls {
				if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil {
					tests[f.Name.Name] = true
				}
			}
		}
		return nil
	})
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(documents), 2)
	named := regexp.MustCompile(`\b(Test|Fuzz)[A-Z]\w+`)
	names := slices.Collect(maps.Keys(tests))
	count := 0
	for _, document := range documents {
		b, err := os.ReadFile(document) // #nosec G304 -- of this repository
		require.NoError(t, err)
		for line := range strings.Lines(string(b)) {
			for _, name := range named.FindAllString(line, -1) {
				count++
				exists := tests[name]
				if strings.Contains(line, "-run") || strings.Contains(line, name+"...") {
					exists = slices.ContainsFunc(names, func(test string) bool { return strings.HasPrefix(test, name) })
				}
				require.True(t, exists, "%s names the test %s, which does not exist", document, name)
			}
		}
	}
	require.Greater(t, count, 30)
}
