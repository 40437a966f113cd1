package apicheck

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// go get ignores replace lines, so a user who names only a nested module gets the versions that its go.mod requires.
func TestNestedModulesCompileWithWhatTheyRequire(t *testing.T) {
	files := os.DirFS(root)
	dirs, err := publicModules(files)
	require.NoError(t, err)
	require.Subset(t, dirs, []string{"chief", "listener/pgxstore", "plugin/otel"})
	h := newHistory(func(revision string) fs.FS { return sourcesOf(t, revision) }, workingTree(t).outside)
	for _, dir := range dirs {
		err = h.checkRequirements(files, dir)
		if err != nil {
			t.Errorf("%s does not compile with what its go.mod requires; commit, and run: go run ./tests/repo/release require\n%v", dir, err)
		}
	}
}

// publicModules returns the directories of the nested modules that users can import.
func publicModules(repository fs.FS) (dirs []string, err error) {
	err = walk(repository, ".", private, func(name string) {
		dir, isNested := strings.CutSuffix(name, "/go.mod")
		if isNested {
			dirs = append(dirs, dir)
		}
	})
	return dirs, err
}

// history has the repository at each revision, which is a commit or a tag.
type history struct {
	sources func(revision string) fs.FS
	outside *tree
	roots   map[string]*tree // by revision, because most modules require the same one
}

func newHistory(sources func(revision string) fs.FS, outside *tree) *history {
	return &history{sources: sources, outside: outside, roots: map[string]*tree{}}
}

// checkRequirements type-checks all packages of a nested module with the required versions of the repository's other modules.
func (h *history) checkRequirements(current fs.FS, dir string) error {
	goMod, err := fs.ReadFile(current, path.Join(dir, "go.mod"))
	if err != nil {
		return err
	}
	revisions := requiredRevisions(string(goMod))
	ofRoot := revisions[""]
	if ofRoot == "" {
		return fmt.Errorf("%s/go.mod does not require the root module", dir)
	}
	if h.roots[ofRoot] == nil {
		h.roots[ofRoot] = newTree(h.sources(ofRoot), h.outside)
	}
	nested := map[string]fs.FS{dir: current}
	for other, revision := range revisions {
		if other != "" {
			nested[other] = h.sources(revision)
		}
	}
	paths, err := packagesIn(current, dir, ignored)
	if err != nil {
		return err
	}
	return checkPackages(nested, h.roots[ofRoot], paths...)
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

var (
	// requirement matches a line of go.mod that requires a module of this repository. Its groups are the directory and the version.
	requirement = regexp.MustCompile(`(?m)^(?:require)?\s+` + regexp.QuoteMeta(module) + `(?:/(\S+))? (v\S+)\s*(?://.*)?$`)
	// pseudoVersion matches the end of a version that names a commit.
	pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)
)

// requiredRevisions returns the revision of each required module by its directory, which is empty for the root module.
func requiredRevisions(goMod string) map[string]string {
	revisions := map[string]string{}
	for _, match := range requirement.FindAllStringSubmatch(goMod, -1) {
		dir, version := match[1], match[2]
		revisions[dir] = path.Join(dir, version)
		if commit := pseudoVersion.FindStringSubmatch(version); commit != nil {
			revisions[dir] = commit[1]
		}
	}
	return revisions
}

func TestRequirementsThatAreTooOldAreFound(t *testing.T) {
	const (
		tag    = "v0.1.0"
		commit = "v0.1.1-0.20270101000000-0123456789ab"
	)
	file := func(text string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte(strings.ReplaceAll(text, "ROOT", module))}
	}
	revisions := map[string]fstest.MapFS{
		tag:             {"q/q.go": file("package q")},
		"plugin/" + tag: {"plugin/p.go": file("package plugin")},
		"0123456789ab": {
			"q/q.go":      file("package q; func New() {}"),
			"added/a.go":  file("package added"),
			"plugin/p.go": file(`package plugin; import "ROOT/q"; func New() { q.New() }`),
		},
	}
	const (
		usesRoot   = `package p; import "ROOT/q"; func f() { q.New() }`
		usesPlugin = `package p; import "ROOT/plugin"; func f() { plugin.New() }`
	)
	for _, c := range []struct{ name, file, source, root, plugin, want string }{
		{"new name", "app/p.go", usesRoot, tag, tag, "undefined: q.New"},
		{"new package", "app/p.go", `package p; import _ "ROOT/added"`, tag, tag, "could not import"},
		{"subpackage", "app/sub/p.go", usesRoot, tag, tag, "undefined: q.New"},
		{"program", "app/cmd/app/p.go", usesRoot, tag, tag, "undefined: q.New"},
		{"new name of a nested module", "app/p.go", usesPlugin, commit, tag, "undefined: plugin.New"},
		{"the other nested module needs a newer root", "app/p.go", usesPlugin, tag, commit, "undefined: q.New"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHistory(func(revision string) fs.FS { return revisions[revision] }, nil)
			check := func(ofRoot, ofPlugin string) error {
				const goMod = "module ROOT/app\nrequire ROOT %s\nrequire (\n\tROOT/plugin %s // indirect\n)\nreplace ROOT => ../\n"
				current := fstest.MapFS{"app/go.mod": file(fmt.Sprintf(goMod, ofRoot, ofPlugin)), c.file: file(c.source)}
				return h.checkRequirements(current, "app")
			}
			require.ErrorContains(t, check(c.root, c.plugin), c.want)
			require.NoError(t, check(commit, commit))
		})
	}
}
