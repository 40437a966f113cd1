package apicheck

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Module checks the public packages of one module. Their texts in the folder api must be current, and every name of
// each released commit must still work. root is the folder of the repository. module is the folder of the module,
// relative to root and with slashes.
func Module(t *testing.T, root, module string) {
	t.Helper()
	problems, err := checkModule(t.Context(), root, module)
	require.NoError(t, err)
	for _, problem := range problems {
		t.Error(problem)
	}
}

func checkModule(ctx context.Context, root, module string) (problems []string, err error) {
	modules, err := public(root)
	if err != nil {
		return nil, err
	}
	if len(modules[module]) == 0 {
		return nil, fmt.Errorf("%s is not a module with public packages", module)
	}
	current, err := readTexts(root, "api/*.txt", module)
	if err != nil {
		return nil, err
	}
	released, err := readTexts(root, releasedTexts, module)
	if err != nil {
		return nil, err
	}
	compiled, err := load(ctx, filepath.Join(root, module), modules[module])
	if err != nil {
		return nil, err
	}
	for _, a := range released {
		for _, problem := range a.check(compiled) {
			problems = append(problems, a.name+" is released, but a program that uses it breaks: "+problem)
		}
	}

	const update = "Run: go run ./tests/repo/apidump"
	have := make(map[string]string)
	for _, a := range current {
		have[a.name] = a.source
	}
	for _, importPath := range modules[module] {
		pkg, err := compiled.Import(importPath)
		if err != nil {
			return nil, err
		}
		name, want := "api/"+fileName(importPath), dump(pkg)
		if have[name] != want {
			problems = append(problems, fmt.Sprintf("%s is out of date. %s\nnew:\n%sremoved:\n%s",
				name, update, without(want, have[name]), without(have[name], want)))
		}
		delete(have, name)
	}
	for name := range have {
		problems = append(problems, name+" belongs to no package. "+update)
	}
	return problems, nil
}

const releasedTexts = "tests/compat/api/*/*.txt"

// moved updates the import paths of internal packages in released texts. A user's program can receive values of their
// types but cannot import them, so the path is not part of the API.
var moved = strings.NewReplacer(
	`/internal/target"`, `/internal/client/target"`,
	`/internal/transport"`, `/internal/client/transport"`,
)

// readTexts returns the API texts of a module in the files that match a pattern.
func readTexts(root, pattern, module string) (texts []*api, err error) {
	files := os.DirFS(root)
	names, err := fs.Glob(files, pattern)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("no file matches %s in %s", pattern, root)
	}
	for _, name := range names {
		source, err := fs.ReadFile(files, name)
		if err != nil {
			return nil, err
		}
		a, err := parse(name, moved.Replace(string(source)))
		if err != nil {
			return nil, err
		}
		if moduleOf(root, a.path) == module {
			texts = append(texts, a)
		}
	}
	return texts, nil
}

// without returns the lines of a text that other does not have.
func without(text, other string) string {
	var left strings.Builder
	has := slices.Collect(strings.Lines(other))
	for line := range strings.Lines(text) {
		if !slices.Contains(has, line) {
			left.WriteString(line)
		}
	}
	return left.String()
}

// check returns what the compiler says about the program of the text, and the tags of fields that have changed.
func (a *api) check(compiled types.Importer) (problems []string) {
	pkg, err := compiled.Import(a.path)
	if err != nil {
		return []string{fmt.Sprintf("the package %s is missing: %v", a.path, err)}
	}
	program, err := a.program()
	if err != nil {
		return []string{err.Error()}
	}
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "program.go", program, parser.SkipObjectResolution)
	if err != nil {
		return []string{fmt.Sprintf("%v in the program:\n%s", err, program)}
	}
	lines := strings.Split(program, "\n")
	config := types.Config{Importer: compiled, Error: func(err error) {
		var e types.Error
		if errors.As(err, &e) {
			err = fmt.Errorf("%s\n\t%s", e.Msg, lines[fset.Position(e.Pos).Line-1])
		}
		problems = append(problems, err.Error())
	}}
	_, _ = config.Check("program", fset, []*ast.File{file}, nil) // Error gets the errors
	return append(problems, a.changedTags(pkg)...)
}

// changedTags compares the tags of fields, which a program cannot do at compile time. Tags have the keys in JSON and
// the numbers of the fields of protobuf messages.
func (a *api) changedTags(pkg *types.Package) (problems []string) {
	for _, spec := range typeSpecs(a.file) {
		before, isStruct := spec.Type.(*ast.StructType)
		object := pkg.Scope().Lookup(spec.Name.Name)
		if !isStruct || object == nil {
			continue
		}
		tags := make(map[string]string)
		collectTags(object.Type(), tags)
		for _, f := range before.Fields.List {
			if f.Tag == nil {
				continue
			}
			if name := fieldName(f); "`"+tags[name]+"`" != f.Tag.Value {
				problems = append(problems, fmt.Sprintf("the tag of %s.%s was %s and is `%s`", spec.Name.Name, name, f.Tag.Value, tags[name]))
			}
		}
	}
	return problems
}

// collectTags adds the tags of the fields of a struct, and of the structs that it embeds.
func collectTags(t types.Type, tags map[string]string) {
	s, ok := t.Underlying().(*types.Struct)
	if !ok {
		return
	}
	for f := range s.Fields() {
		if f.Embedded() {
			collectTags(f.Type(), tags)
		}
	}
	for i := range s.NumFields() {
		tags[s.Field(i).Name()] = s.Tag(i)
	}
}
