package arch

import (
	"encoding/json"
	"errors"
	"go/parser"
	"go/token"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	module = "github.com/goeventstore/eventstore"
	root   = "../../.." // the directory of the root module
)

// listed is the output of go list for a package.
type listed struct {
	ImportPath, Dir, Export            string
	Standard                           bool
	Imports, TestImports, XTestImports []string
	GoFiles                            []string
	IgnoredGoFiles                     []string // excluded by build constraints on this platform
}

// ours returns the path relative to the module, and whether the package belongs to this repository. Nested modules
// count too.
func ours(path string) (string, bool) {
	if path == module {
		return ".", true
	}
	return strings.CutPrefix(path, module+"/")
}

func matchAny(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return match(p, name) })
}

// match reports whether a package matches a pattern. Both are relative to the module: "." is the root package, and "x/..." is x
// with all packages below it.
func match(pattern, name string) bool {
	if dir, ok := strings.CutSuffix(pattern, "/..."); ok {
		return name == dir || strings.HasPrefix(name, dir+"/")
	}
	return name == pattern
}

// importsOfIgnored returns the imports of the files that go list excludes on this platform.
func importsOfIgnored(p listed) (imports, testImports []string, err error) {
	for _, name := range p.IgnoredGoFiles {
		f, perr := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ImportsOnly)
		if perr != nil {
			err = errors.Join(err, perr)
			continue
		}
		for _, spec := range f.Imports {
			path, perr := strconv.Unquote(spec.Path.Value)
			switch {
			case perr != nil:
				err = errors.Join(err, perr)
			case strings.HasSuffix(name, "_test.go"):
				testImports = append(testImports, path)
			default:
				imports = append(imports, path)
			}
		}
	}
	return imports, testImports, err
}

// moduleDirs returns the directory of each go.mod. It also makes the cached result of the test correct: go test does not
// know which files go list reads, but it notices that this function opens every directory.
func moduleDirs(t *testing.T) []string {
	t.Helper()
	var dirs []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && skipped(d.Name()):
			return fs.SkipDir
		case d.Name() == "go.mod":
			dirs = append(dirs, filepath.Dir(path))
		}
		return nil
	})
	require.NoError(t, err)
	return dirs
}

// skipped reports whether ./... skips the directory.
func skipped(name string) bool {
	return name == "testdata" || name == "node_modules" || strings.HasPrefix(name, ".") || strings.HasPrefix(name, "_")
}

// list runs go list in the directory of a module. With -e it also lists packages that are
// missing or broken, because the compiler reports these. It downloads nothing for nested modules.
func list(t *testing.T, dir string, args ...string) []listed {
	t.Helper()
	args = append([]string{"list", "-e", "-json=ImportPath,Dir,Export,Standard,GoFiles,Imports,TestImports,XTestImports,IgnoredGoFiles"}, args...)
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOWORK=off", "GOPROXY=off")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "go list in %s: %s", dir, &stderr)

	var pkgs []listed
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		err := dec.Decode(&p)
		if errors.Is(err, io.EOF) {
			return pkgs
		}
		require.NoError(t, err, "go list in %s", dir)
		pkgs = append(pkgs, p)
	}
}
