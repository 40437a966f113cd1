package apicheck

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../../.."

func TestEachPublicModuleChecksItsNames(t *testing.T) {
	modules, err := public(root)
	require.NoError(t, err)
	for module := range modules {
		folder := module
		if module == "." {
			folder = "tests/compat"
		}
		source, err := os.ReadFile(filepath.Join(root, folder, "compat_test.go"))
		require.NoError(t, err, "the module %s needs a test that calls apicheck.Module", module)
		require.Regexp(t, `apicheck\.Module\(t, "[./]+", "`+module+`"\)`, string(source))
	}
}

func TestPublicPackages(t *testing.T) {
	modules, err := public(repository(t, map[string]string{
		"a.go": "package a", "b/b.go": "package b", "b/c/c.go": "package c", "d/only_test.go": "package d", "tests/t.go": "package t",
		"internal/i/i.go": "package i", "b/internal/i.go": "package i", "cmd/x/x.go": "package main", "examples/e/e.go": "package main",
		"testdata/t.go": "package t", ".ci/x.go": "package x", "n/go.mod": "module n", "n/n.go": "package n", "n/o/o.go": "package o",
	}))
	require.NoError(t, err)
	require.Equal(t, map[string][]string{
		".": {rootModule, rootModule + "/b", rootModule + "/b/c"},
		"n": {rootModule + "/n", rootModule + "/n/o"},
	}, modules)
}

// The repository had the functions Kept, Changed and Removed, and a nested module. The texts in api were not updated.
func TestARemovedOrChangedNameFails(t *testing.T) {
	t.Setenv("GOWORK", "off")
	const text = "package eventstore // " + rootModule + "\n\nfunc Changed()\nfunc Kept()\nfunc Removed()"
	const nested = "package n // " + rootModule + "/n"
	problems, err := checkModule(t.Context(), repository(t, map[string]string{
		"go.mod":                              "module " + rootModule,
		"a.go":                                "package eventstore\nfunc Kept() {}\nfunc Changed(int) {}",
		"api/eventstore.txt":                  text,
		"api/n.txt":                           nested,
		"tests/compat/api/abc/eventstore.txt": text,
		"tests/compat/api/abc/n.txt":          nested,
	}), ".")
	require.NoError(t, err)
	for _, want := range []string{
		"cannot use eventstore.Changed", "undefined: eventstore.Removed", "the package " + rootModule + "/n is missing",
		"api/eventstore.txt is out of date", "api/n.txt belongs to no package",
	} {
		i := slices.IndexFunc(problems, func(problem string) bool { return strings.Contains(problem, want) })
		require.GreaterOrEqual(t, i, 0, "%q is not in %q", want, problems)
		problems = slices.Delete(problems, i, i+1)
	}
	require.Empty(t, problems)
}

// repository writes files into a new folder.
func repository(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		file := filepath.Join(dir, filepath.FromSlash(name))
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o750))
		require.NoError(t, os.WriteFile(file, []byte(text+"\n"), 0o600))
	}
	return dir
}
