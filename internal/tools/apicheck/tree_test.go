package apicheck

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/goeventstore/eventstore"

// private matches the directories whose packages are not for users.
var private = regexp.MustCompile(`(^|/)(internal|tests|examples|cmd|bench|deploy|testdata|node_modules|[._][^/]+)$`)

// ignored matches the directories that have no packages.
var ignored = regexp.MustCompile(`(^|/)(testdata|node_modules|[._][^/]+)$`)

// publicPackages returns the import paths of the packages that users can import.
func publicPackages(repository fs.FS) ([]string, error) { return packagesIn(repository, ".", private) }

// packagesIn returns the import paths of the packages at or below dir, except in the directories that match skip.
func packagesIn(repository fs.FS, dir string, skip *regexp.Regexp) (paths []string, err error) {
	err = walk(repository, dir, skip, func(name string) {
		if isSource(name) {
			paths = append(paths, path.Join(module, path.Dir(name)))
		}
	})
	slices.Sort(paths)
	return slices.Compact(paths), err
}

// walk visits the files below dir, except in the directories that match skip.
func walk(repository fs.FS, dir string, skip *regexp.Regexp, visit func(name string)) error {
	return fs.WalkDir(repository, dir, func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir():
			visit(name)
		case skip.MatchString(name):
			return fs.SkipDir
		}
		return nil
	})
}

func isSource(name string) bool {
	return strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go")
}

// tree imports packages from their source files.
type tree struct {
	folder       func(importPath string) (fs.FS, error)
	modules      map[string]fs.FS // by the directory of each module that it has: the repository from which that comes
	outside      *tree            // has all other packages; nil in the tree of the dependencies
	checksBodies bool             // of functions; otherwise it reads only declarations
	known        map[string]*types.Package
	errs         []error
}

// newTree returns the tree of the repository at one commit.
func newTree(repository fs.FS, outside *tree) *tree {
	return treeOfModules(map[string]fs.FS{".": repository}, outside)
}

// treeOfModules returns a tree in which each module can come from another commit. No module may be inside another.
func treeOfModules(modules map[string]fs.FS, outside *tree) *tree {
	t := &tree{modules: modules, outside: outside, known: map[string]*types.Package{}}
	t.folder = func(importPath string) (fs.FS, error) {
		repository := t.repositoryOf(importPath)
		if repository == nil {
			return nil, fs.ErrNotExist
		}
		return fs.Sub(repository, path.Clean("."+strings.TrimPrefix(importPath, module)))
	}
	return t
}

// repositoryOf returns nil if the package is in none of the tree's modules.
func (t *tree) repositoryOf(importPath string) fs.FS {
	for dir, repository := range t.modules {
		if strings.HasPrefix(importPath+"/", path.Join(module, dir)+"/") {
			return repository
		}
	}
	return nil
}

var positions = token.NewFileSet()

// Import implements types.Importer. It collects the errors of the type checker in t.errs.
func (t *tree) Import(importPath string) (*types.Package, error) {
	isOwn := t.repositoryOf(importPath) != nil
	if t.outside != nil && !isOwn {
		return t.outside.Import(importPath)
	}
	if pkg := t.known[importPath]; pkg != nil {
		return pkg, nil
	}
	files, err := t.parse(importPath)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", importPath, err)
	}
	name := importPath
	if isOwn && strings.Contains(importPath, "/internal/") {
		name = "internal/" + path.Base(importPath) // users cannot import it, so it may move
	}
	config := types.Config{Importer: t, IgnoreFuncBodies: !t.checksBodies, Error: func(err error) { t.errs = append(t.errs, err) }}
	t.known[importPath], _ = config.Check(name, positions, files, nil)
	return t.known[importPath], nil
}

// parse returns the files that a build for this system would use.
func (t *tree) parse(importPath string) (files []*ast.File, err error) {
	folder, err := t.folder(importPath)
	if err != nil {
		return nil, err
	}
	entries, err := fs.ReadDir(folder, ".")
	if err != nil {
		return nil, err
	}
	system := build.Default
	system.CgoEnabled = false
	system.OpenFile = func(name string) (io.ReadCloser, error) { return folder.Open(name) }
	for _, entry := range entries {
		if !isSource(entry.Name()) {
			continue
		}
		isUsed, matchErr := system.MatchFile("", entry.Name())
		if matchErr == nil && !isUsed {
			continue
		}
		source, readErr := fs.ReadFile(folder, entry.Name())
		file, parseErr := parser.ParseFile(positions, path.Join(importPath, entry.Name()), source, parser.SkipObjectResolution)
		files = append(files, file)
		err = errors.Join(err, matchErr, readErr, parseErr)
	}
	return files, err
}
