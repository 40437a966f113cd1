package apicheck

import (
	"context"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

const shop = `package shop // example/shop

import "context"
import "fmt"
import "io"

const Limit = 10
const Open State = 1

var ErrSoldOut error

func Buy(ctx context.Context, names ...string) (*Order, error)
func Each[T any](all []T) func(yield func(T) bool)

type Cart[T any, K fmt.Stringer] struct {
	Items []T
}
func (*Cart[T any, K fmt.Stringer]) Put(key K, item T)

type Named = State

type Order struct {
	*State
	Kind isKind
	Names []string ` + "`json:\"names\"`" + `
	// and unexported fields
}
func (*Order) GetKind() isKind
func (*Order) Pay(amount int) error
func (Order) Total() int

type Sealed interface {
	Open() bool
	// and unexported methods
}

type Seller interface {
	io.Closer
	Sell(name string) (left int, err error)
}

type State int

type Visit func(o *Order) error
`

// A program that uses the package no longer compiles after these changes.
func TestChangesThatBreakUsers(t *testing.T) {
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
		{"a function is removed", "func Buy(", "func buy("},
		{"a narrower constraint of a function", "Each[T any]", "Each[T comparable]"},
		{"a narrower constraint of a type", "type Cart[T any,", "type Cart[T comparable,"},
		{"type parameters change their places", "Put(key K, item T)", "Put(key T, item K)"},
		{"another tag of a field", `json:"names"`, `json:"all"`},
		{"an interface loses an embedded one", "\tio.Closer\n", "\n"},
		{"another method of an interface that users cannot implement", "Open() bool", "Open() error"},
		{"another underlying type", "State int", "State int64"},
		{"another function type", "func(o *Order) error", "func(o *Order)"},
	} {
		t.Run(c.name, func(t *testing.T) {
			require.Equal(t, 1, strings.Count(shop, c.old))
			require.NotEmpty(t, checkShop(t, strings.Replace(shop, c.old, c.changed, 1)))
		})
	}
	for _, c := range []struct{ name, old, changed string }{
		{"nothing", "package shop", "package shop"},
		{"a new constant", "const Limit", "const More = 1\nconst Limit"},
		{"a new function", "func Buy", "func Sell()\nfunc Buy"},
		{"a new field", "\tNames []string", "\tPrice int\n\tNames []string"},
		{"a new method that users need not implement", "Open() bool", "Open() bool\n\tShut()"},
		{"a new method", "func (Order) Total", "func (Order) Paid()\nfunc (Order) Total"},
		{"a type moves and leaves an alias", "type State int", "type Moved int\ntype State = Moved"},
		{"names of parameters", "Pay(amount int)", "Pay(cents int)"},
	} {
		t.Run("allowed: "+c.name, func(t *testing.T) {
			require.Empty(t, checkShop(t, strings.Replace(shop, c.old, c.changed, 1)))
		})
	}
}

func TestWhatTheGeneratorDoesNotKnowIsAnError(t *testing.T) {
	for text, want := range map[string]string{
		"package p\n":                               "does not end with the import path",
		"package p // p\n\nfunc (\n":                "expected",
		"package p // p\n\nconst Pi = 3.14\n":       "does not know an untyped constant of this kind",
		"package p // p\n\nvar S struct{ A int }\n": "does not know the form *ast.StructType",
	} {
		a, err := parse("p.txt", text)
		if err == nil {
			_, err = a.program()
		}
		require.ErrorContains(t, err, want)
	}
}

func TestTheProgramNeedsEveryName(t *testing.T) {
	a, err := parse("shop.txt", shop)
	require.NoError(t, err)
	needsEveryName(t, a, standard(t))
}

func TestTheProgramsNeedEveryReleasedName(t *testing.T) {
	testenv.FullLaneOnly(t) // it compiles all public modules
	modules, err := public(root)
	require.NoError(t, err)
	for module, paths := range modules {
		compiled, err := load(t.Context(), filepath.Join(root, module), paths)
		require.NoError(t, err)
		texts, err := readTexts(root, releasedTexts, module)
		require.NoError(t, err)
		for _, a := range texts {
			t.Run(a.name, func(t *testing.T) { needsEveryName(t, a, compiled) })
		}
	}
}

// needsEveryName checks the program against two changed copies of its package. One declares none of the names. In the
// other, all fields and methods have other names. The program must fail for each name.
func needsEveryName(t *testing.T, a *api, compiled types.Importer) {
	t.Helper()
	file := declarations(t, a.source)
	pkg := file.Name.Name
	declared, members := topNames(file), renameMembers(file)
	problems := strings.Join(a.check(with(compiled, compile(a.path, file, compiled))), "\n")
	for _, m := range members {
		require.Regexp(t, pkg+`\.`+m.of+`(\[.+\])? has no field or method `+m.name+`[),]`, problems)
	}

	empty := types.NewPackage(a.path, pkg)
	empty.MarkComplete()
	problems = strings.Join(a.check(with(compiled, empty)), "\n")
	for _, name := range declared {
		require.Contains(t, problems, "undefined: "+pkg+"."+name+"\n")
	}
}

// checkShop checks the program of the text shop against a package that is made of another text.
func checkShop(t *testing.T, changed string) []string {
	t.Helper()
	a, err := parse("shop.txt", shop)
	require.NoError(t, err)
	return a.check(with(standard(t), compile(a.path, declarations(t, changed), standard(t))))
}

// declarations parses an API text as the source of a package.
func declarations(t *testing.T, text string) *ast.File {
	t.Helper()
	text = receiverParameters.ReplaceAllStringFunc(text, func(receiver string) string {
		return constraint.ReplaceAllString(receiver, "$1$2")
	})
	file, err := parser.ParseFile(sources, "", text, parser.SkipObjectResolution)
	require.NoError(t, err)
	return file
}

var (
	constraint = regexp.MustCompile(`(\w) [\w.]+([],])`)
	sources    = token.NewFileSet()
)

// compile makes a package of declarations. It ignores errors, such as that functions have no bodies.
func compile(path string, file *ast.File, compiled types.Importer) *types.Package {
	config := types.Config{IgnoreFuncBodies: true, Importer: compiled, Error: func(error) {}}
	pkg, _ := config.Check(path, sources, []*ast.File{file}, nil)
	return pkg
}

// with returns an importer that has one more package.
func with(compiled types.Importer, pkg *types.Package) types.Importer {
	return importerFunc(func(path string) (*types.Package, error) {
		if path == pkg.Path() {
			return pkg, nil
		}
		return compiled.Import(path)
	})
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// standard returns an importer for the packages of the standard library that the texts of the tests use.
func standard(t *testing.T) types.Importer {
	t.Helper()
	compiled, err := loadStandard()
	require.NoError(t, err)
	return compiled
}

var loadStandard = sync.OnceValues(func() (types.Importer, error) {
	return load(context.Background(), ".", []string{"context", "fmt", "io"})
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

// renameMembers gives all fields and methods of a text other names, removes the embedded fields and returns the old
// names.
func renameMembers(file *ast.File) (members []member) {
	rename := func(of string, n *ast.Ident) {
		members = append(members, member{of, n.Name})
		n.Name += "Changed"
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
			rename(fieldName(f.Recv.List[0]), f.Name)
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
					members = append(members, member{spec.Name.Name, fieldName(f)})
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
