package apicheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDump(t *testing.T) {
	const source = `package sample

import "io"

const Answer Number = 6 * 7
const Text, hidden = "a\nb", 1

const (
	zero = iota
	One
)

var Err error
var none = []int{1}

func Do(n int, rest ...*T) (r io.Reader, err error) { return nil, nil }
func do() {}

type Number int
func (Number) String() string { return "" }
func (n Number) odd() bool { return false }

type Same = io.Reader

type T struct {
	Z string ` + "`json:\"z\"`" + `
	A func(Number) map[string]chan<- int
	io.Reader
	inner
	x int
}
func (t *T) Set(A int) {}
func (t T) get() {}

type inner struct { Through bool }
func (inner) Also() {}

type All struct{ Only int }

type I interface {
	io.Closer
	B()
	A() error
	secret()
}

type List[E comparable] []E
func (l List[E]) First() (e E) { return }
`
	require.Equal(t, `package sample // example/sample

import "io"

const Answer Number = 42
const One = 1
const Text = "a\nb"

var Err error

func Do(n int, rest ...*T) (r io.Reader, err error)

type All struct {
	Only int
}

type I interface {
	io.Closer
	A() error
	B()
	// and unexported methods
}

type List[E comparable] []E
func (List[E comparable]) First() (e E)

type Number int
func (Number) String() string

type Same = io.Reader

type T struct {
	Z string `+"`json:\"z\"`"+`
	A func(Number) map[string]chan<- int
	io.Reader
	Through bool
	// and unexported fields
}
func (T) Also()
func (T) Read(p []byte) (n int, err error)
func (*T) Set(A int)
`, dumpSource(t, source))
}

// Changes of unexported names must not change the text, and changes of exported names must.
func TestOnlyExportedChangesAreSeen(t *testing.T) {
	const before = "package sample\n\ntype T struct{ A int }\n\nfunc (T) M() {}\n"
	for _, more := range []string{"const c = 1", "func f() {}", "type t struct{ B int }", "func (t T) m() {}", "var v = T{1}"} {
		require.Equal(t, dumpSource(t, before), dumpSource(t, before+more), more)
	}
	for _, more := range []string{"const C = 1", "func F() {}", "type U struct{}", "func (t *T) N() {}", "var V = T{1}"} {
		require.NotEqual(t, dumpSource(t, before), dumpSource(t, before+more), more)
	}
}

func dumpSource(t *testing.T, source string) string {
	t.Helper()
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "sample.go", source, 0)
	require.NoError(t, err)
	config := types.Config{Importer: standard(t)}
	pkg, err := config.Check("example/sample", fset, []*ast.File{file}, nil)
	require.NoError(t, err)
	return dump(pkg)
}
