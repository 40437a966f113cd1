package apicheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"go/build"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

const rootModule = "github.com/goeventstore/eventstore"

// Texts returns the API text of each public package of all modules, by the name of its file. root is the folder of the
// repository.
func Texts(ctx context.Context, root string) (map[string]string, error) {
	modules, err := public(root)
	if err != nil {
		return nil, err
	}
	texts := make(map[string]string)
	for module, paths := range modules {
		compiled, err := load(ctx, filepath.Join(root, module), paths)
		if err != nil {
			return nil, err
		}
		for _, p := range paths {
			pkg, err := compiled.Import(p)
			if err != nil {
				return nil, err
			}
			texts[fileName(p)] = dump(pkg)
		}
	}
	return texts, nil
}

// fileName returns the name of the file with the API text of a package.
func fileName(importPath string) string {
	if importPath == rootModule {
		return "eventstore.txt"
	}
	return strings.ReplaceAll(strings.TrimPrefix(importPath, rootModule+"/"), "/", "-") + ".txt"
}

// public returns the import paths of the packages that users can import, by the folder of their module.
func public(root string) (map[string][]string, error) {
	modules := make(map[string][]string)
	err := filepath.WalkDir(root, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		dir, err := filepath.Rel(root, name)
		if err != nil {
			return err
		}
		if dir != "." && !isPublic(d.Name()) {
			return fs.SkipDir
		}
		info, err := build.ImportDir(name, 0)
		if none := (*build.NoGoError)(nil); errors.As(err, &none) {
			return nil
		}
		if len(info.GoFiles) > 0 { // otherwise it has only tests
			importPath := path.Join(rootModule, filepath.ToSlash(dir))
			module := moduleOf(root, importPath)
			modules[module] = append(modules[module], importPath)
		}
		return err
	})
	if err == nil && len(modules["."]) == 0 {
		err = fmt.Errorf("found no packages: %s is not the root folder of the repository", root)
	}
	return modules, err
}

// isPublic reports whether the packages in a folder with this name, and below it, are for users.
func isPublic(name string) bool {
	switch name {
	case "internal", "tests", "examples", "cmd", "bench", "deploy", "testdata", "node_modules":
		return false
	}
	return !strings.HasPrefix(name, ".") && !strings.HasPrefix(name, "_")
}

// moduleOf returns the folder of the module that has a package, relative to root. The package need not exist. So the
// root module answers for the packages of a nested module that was removed.
func moduleOf(root, importPath string) string {
	dir := path.Clean("." + strings.TrimPrefix(importPath, rootModule))
	for ; dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(filepath.Join(root, dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// load compiles packages and their dependencies in the folder of a module. It returns an importer for all of them.
func load(ctx context.Context, dir string, paths []string) (types.Importer, error) {
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}\t{{.Dir}}", "--"}
	cmd := exec.CommandContext(ctx, "go", append(args, paths...)...) // #nosec G204 -- packages of this repository
	cmd.Dir = dir
	var complaint bytes.Buffer
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list in %s: %w: %s", dir, err, bytes.TrimSpace(complaint.Bytes()))
	}
	exports := make(map[string]string)
	for line := range strings.Lines(string(out)) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		exports[fields[0]] = fields[1]
		if strings.HasPrefix(fields[0], rootModule) {
			// go test does not see what go list reads. Now it drops a cached result when a file of the package changes.
			if _, err := os.ReadDir(fields[2]); err != nil {
				return nil, err
			}
		}
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(importPath string) (io.ReadCloser, error) {
		return os.Open(exports[importPath])
	}), nil
}
