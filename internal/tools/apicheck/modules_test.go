package apicheck

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// These nested modules import internal packages of the root module, and "go get" can update the root module without them. So
// the internal names that a release of them uses must stay, or the user's program no longer compiles. The promise begins with
// c9b1ce90.
func TestReleasedModulesCompileWithTheRootModule(t *testing.T) {
	current := workingTree(t)
	for _, commit := range released[slices.Index(released, "c9b1ce90"):] {
		files := sourcesOf(t, commit)
		for _, dir := range []string{"listener/pgxstore", "plugin/otel"} {
			err := checkModule(files, dir, current)
			if err != nil {
				t.Errorf("%s of %s does not compile with the root module; restore the names that it uses:\n%v", dir, commit, err)
			}
		}
	}
}

// checkModule type-checks the package at the top of a release's nested module, and those that it imports from that module. All
// other packages come from current.
func checkModule(release fs.FS, dir string, current *tree) error {
	return checkPackages(map[string]fs.FS{dir: release}, current, path.Join(module, dir))
}

// checkPackages type-checks packages of nested modules, and all that they import from these modules.
func checkPackages(modules map[string]fs.FS, outside *tree, paths ...string) error {
	nested := treeOfModules(modules, outside)
	nested.checksBodies = true
	for _, importPath := range paths {
		_, err := nested.Import(importPath)
		if err != nil {
			return err
		}
	}
	return errors.Join(nested.errs...)
}

func TestChangesThatBreakAReleasedModuleAreFound(t *testing.T) {
	release := fstest.MapFS{
		"nested/p.go":     {Data: []byte(`package p; import "` + module + `/internal/q"; func f() { q.F(1) }`)},
		"internal/q/q.go": {Data: []byte("package q; func F(int) {}")},
	}
	check := func(file, source string) error {
		return checkModule(release, "nested", newTree(fstest.MapFS{file: {Data: []byte("package q; " + source)}}, nil))
	}
	require.NoError(t, check("internal/q/q.go", "func F(int, ...string) {}"))
	require.ErrorContains(t, check("internal/q/q.go", "func G(int) {}"), "undefined: q.F")
	require.ErrorContains(t, check("internal/q/q.go", "func F(int, string) {}"), "not enough arguments")
	require.ErrorContains(t, check("internal/moved/q/q.go", "func F(int) {}"), "could not import")
}
