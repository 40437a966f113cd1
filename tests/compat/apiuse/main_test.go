package main

import (
	"bytes"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../../.."

func TestTheProgramIsWhatTheGeneratorWrites(t *testing.T) {
	want, err := generate(root)
	require.NoError(t, err)
	for name, text := range want {
		have, err := os.ReadFile(filepath.Join(root, compat, name))
		require.NoError(t, err)
		require.Equal(t, string(text), string(have), "%s: go run ./tests/compat/apiuse writes it", name)
	}
	have, err := filepath.Glob(filepath.Join(root, compat, "api_*_test.go"))
	require.NoError(t, err)
	require.Len(t, have, len(want), "a file of the program has no API text")
}

// The program is checked against two changed copies of each package, made of its API text: one that declares none of
// the names and one whose types have no fields and no methods by the names of then. The program has to fail for each
// name.
func TestTheProgramNeedsEveryName(t *testing.T) {
	names, err := filepath.Glob(filepath.Join(root, texts, "*", "*.txt"))
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(name)
			require.NoError(t, err)
			c := newChecker(t, string(text))
			require.Empty(t, c.check(t), "the text as it is")

			file := c.parse(t, c.text)
			declared, members := topNames(file), renameMembers(file)
			problems := strings.Join(c.checkAgainst(t, c.compile(t, file)), "\n") + "\n"
			for _, m := range members {
				require.Regexp(t, `\b`+file.Name.Name+`\.`+m.of+`(\[\S+\])? has no field or method `+m.name+`[),]`, problems)
			}

			empty := types.NewPackage(c.path, file.Name.Name)
			empty.MarkComplete()
			problems = strings.Join(c.checkAgainst(t, empty), "\n") + "\n"
			for _, d := range declared {
				require.Contains(t, problems, "undefined: "+file.Name.Name+"."+d+"\n")
			}
		})
	}
}

// What users of then did with a package no longer compiles after these changes.
func TestChangesThatBreakUsers(t *testing.T) {
	const text = `package shop // example/shop

import "context"

const Limit = 10
const Open State = 1

var ErrSoldOut error

func Buy(ctx context.Context, names ...string) (*Order, error)
func Each[T any](all []T) func(yield func(T) bool)

type Named = State

type Order struct {
	*State
	Names []string
	// and unexported fields
}
func (*Order) Pay(amount int) error
func (Order) Total() int

type Seller interface {
	Sell(name string) (left int, err error)
}

type State int

type Visit func(o *Order) error
`
	for _, c := range []struct{ name, old, changed string }{
		{"another value of an untyped constant", "Limit = 10", "Limit = 11"},
		{"a constant gets a type", "Limit = 10", "Limit State = 10"},
		{"another value of a constant", "State = 1", "State = 2"},
		{"a constant loses its type", "Open State = 1", "Open = 1"},
		{"another type of a variable", "ErrSoldOut error", "ErrSoldOut *Order"},
		{"one more parameter", "names ...string) (*Order", "seller Seller, names ...string) (*Order"},
		{"one more option", "ctx context.Context, names ...string", "ctx context.Context, names []string, more ...int"},
		{"another result", "(*Order, error)", "(Order, error)"},
		{"a function is no longer generic", "Each[T any](all []T) func(yield func(T) bool)", "Each(all []any) func(yield func(any) bool)"},
		{"an alias of something else", "Named = State", "Named = int"},
		{"an alias becomes a type", "Named = State", "Named State"},
		{"another type of a field", "Names []string", "Names []any"},
		{"an embedded field gets a name", "\t*State\n", "\tOf *State\n"},
		{"another parameter of a method", "Pay(amount int)", "Pay(amount int64)"},
		{"a method needs a pointer", "(Order) Total", "(*Order) Total"},
		{"one more method that users have to implement", "\tSell(", "\tReturn()\n\tSell("},
		{"another underlying type", "State int", "State int64"},
		{"another function type", "func(o *Order) error", "func(o *Order)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.Equal(t, 1, strings.Count(text, c.old))
			checker := newChecker(t, text)
			checker.text = strings.Replace(text, c.old, c.changed, 1)
			require.NotEmpty(t, checker.check(t))
		})
	}
	for _, c := range []struct{ name, old, changed string }{
		{"nothing", "package shop", "package shop"},
		{"a new constant", "const Limit", "const More = 1\nconst Limit"},
		{"a new function", "func Buy", "func Sell()\nfunc Buy"},
		{"a new field", "Names []string", "Names []string\n\tPrice int"},
		{"a new method", "func (Order) Total", "func (Order) Paid()\nfunc (Order) Total"},
		{"a type moves and leaves an alias", "type State int", "type Moved int\ntype State = Moved"},
		{"names of parameters", "Pay(amount int)", "Pay(cents int)"},
	} {
		t.Run("allowed: "+c.name, func(t *testing.T) {
			checker := newChecker(t, text)
			checker.text = strings.Replace(text, c.old, c.changed, 1)
			require.Empty(t, checker.check(t))
		})
	}
}

func TestWhatTheGeneratorDoesNotKnowIsAnError(t *testing.T) {
	for text, want := range map[string]string{
		"package p\n":                         "does not end with the import path",
		"package p // p\n\nfunc (\n":          "expected",
		"package p // p\n\nconst Pi = 3.14\n": "an untyped constant of a kind that is not known",
		"package p // p\n\ntype L[T any] []T\nfunc (L[T]) First()\n": "methods of generic types",
		"package p // p\n\ntype R interface {\n\tio.Reader\n}\n":     "is not one of this package",
		"package p // p\n\nvar S struct{ A int }\n":                  "this form is not known",
	} {
		_, err := use(text, "commit/p.txt")
		require.ErrorContains(t, err, want)
	}
}

// A checker type-checks the program of an API text against a package that is made of a text.
type checker struct {
	fset     *token.FileSet
	path     string // of the package
	text     string
	program  *ast.File
	compiled types.Importer // of all other packages
}

func newChecker(t *testing.T, text string) *checker {
	t.Helper()
	program, err := use(text, "commit/a.txt")
	require.NoError(t, err)
	first, _, _ := strings.Cut(text, "\n")
	_, path, _ := strings.Cut(first, " // ")
	c := &checker{fset: token.NewFileSet(), path: path, text: text}
	c.program = c.parse(t, string(program))
	c.compiled = importer.ForCompiler(c.fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports()[path]) })
	return c
}

func (c *checker) parse(t *testing.T, source string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(c.fset, "", source, parser.SkipObjectResolution)
	require.NoError(t, err)
	return file
}

// compile makes a package of a parsed text. Its functions have no bodies, which is an error for the generic ones alone.
func (c *checker) compile(t *testing.T, file *ast.File) *types.Package {
	t.Helper()
	config := types.Config{IgnoreFuncBodies: true, Importer: c.compiled, Error: func(err error) {
		if !strings.Contains(err.Error(), "missing function body") {
			t.Error(err)
		}
	}}
	pkg, _ := config.Check(c.path, c.fset, []*ast.File{file}, nil) // Error gets the errors
	return pkg
}

func (c *checker) check(t *testing.T) []string {
	t.Helper()
	return c.checkAgainst(t, c.compile(t, c.parse(t, c.text)))
}

// checkAgainst returns what the compiler would say of the program if its package were this one.
func (c *checker) checkAgainst(t *testing.T, pkg *types.Package) (problems []string) {
	t.Helper()
	config := types.Config{
		Importer: importerFunc(func(path string) (*types.Package, error) {
			if path == c.path {
				return pkg, nil
			}
			return c.compiled.Import(path)
		}),
		Error: func(err error) { problems = append(problems, err.Error()) },
	}
	_, _ = config.Check("compat", c.fset, []*ast.File{c.program}, nil) // Error gets the errors
	return problems
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// exports says where the compiler put what each package exports that tests/compat needs, by import path.
var exports = sync.OnceValue(func() map[string]string {
	cmd := exec.Command("go", "list", "-export", "-deps", "-test", "-f", "{{.ImportPath}}\t{{.Export}}", "./"+compat)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "GOWORK=off")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		panic(err)
	}
	found := make(map[string]string)
	for line := range bytes.Lines(out) {
		path, file, _ := strings.Cut(strings.TrimSpace(string(line)), "\t")
		found[path] = file
	}
	return found
})

// topNames returns the names that a text declares for its package.
func topNames(file *ast.File) (names []string) {
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			if d.Recv == nil {
				names = append(names, d.Name.Name)
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				switch s := spec.(type) {
				case *ast.ValueSpec:
					names = append(names, s.Names[0].Name)
				case *ast.TypeSpec:
					names = append(names, s.Name.Name)
				}
			}
		}
	}
	return names
}

// A member is a field or a method of a type.
type member struct{ of, name string }

// renameMembers gives all fields and methods of a text other names, removes the embedded fields and returns the names
// of before.
func renameMembers(file *ast.File) (members []member) {
	rename := func(of string, n *ast.Ident) {
		members = append(members, member{of, n.Name})
		n.Name += "Changed"
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
			rename(lastName(f.Recv.List[0].Type), f.Name)
		}
	}
	for _, spec := range typeSpecs(file) {
		var fields *ast.FieldList
		switch t := spec.Type.(type) {
		case *ast.InterfaceType:
			fields = t.Methods
		case *ast.StructType:
			for _, f := range t.Fields.List {
				if f.Names == nil {
					members = append(members, member{spec.Name.Name, lastName(f.Type)})
				}
			}
			t.Fields.List = slices.DeleteFunc(t.Fields.List, func(f *ast.Field) bool { return f.Names == nil })
			fields = t.Fields
		default:
			continue
		}
		for _, f := range fields.List {
			for _, n := range f.Names {
				rename(spec.Name.Name, n)
			}
		}
	}
	return members
}

// lastName returns the name of a type without its package.
func lastName(e ast.Expr) string {
	name := types.ExprString(e)
	return name[strings.LastIndexAny(name, "*.")+1:]
}
