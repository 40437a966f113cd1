package arch

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const listenerInternal = module + "/listener/internal/"

// The compiler protects unexported fields. This test protects the exported ones, which other parts may only read.
func TestThePartsOfAListenerLeaveEachOthersTypesAlone(t *testing.T) {
	pkgs := list(t, root, "-export", "-deps", module+"/listener")
	exports := make(map[string]string)
	for _, p := range pkgs {
		exports[p.ImportPath] = p.Export
	}
	files := token.NewFileSet()
	imports := importer.ForCompiler(files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	parse := func(name string, source any) *ast.File {
		file, err := parser.ParseFile(files, name, source, 0)
		require.NoError(t, err)
		return file
	}

	checked := 0
	for _, p := range pkgs {
		if !strings.HasPrefix(p.ImportPath, module+"/listener") {
			continue
		}
		var sources []*ast.File
		for _, name := range p.GoFiles {
			sources = append(sources, parse(filepath.Join(p.Dir, name), nil))
		}
		require.Empty(t, intrusions(t, files, imports, p.ImportPath, sources))
		checked++
	}
	require.Greater(t, checked, 10)

	planted := parse("planted.go", `package planted
		import "`+listenerInternal+`settings"
		type part struct{ *settings.Settings }
		func change(p part) { p.From = p.From; p.Partitions++; p.CallOptions[0] = nil }`)
	require.Equal(t, []string{
		"planted.go:3 embeds settings.Settings", "planted.go:4 writes settings.From", "planted.go:4 writes settings.Partitions",
		"planted.go:4 writes settings.CallOptions",
	}, intrusions(t, files, imports, "planted", []*ast.File{planted}))
}

// intrusions lists where a package embeds a type of another part of a listener, or writes one of its fields.
func intrusions(t *testing.T, files *token.FileSet, imports types.Importer, path string, sources []*ast.File) (found []string) {
	t.Helper()
	info := &types.Info{Uses: make(map[*ast.Ident]types.Object)}
	_, err := (&types.Config{Importer: imports}).Check(path, files, sources, info)
	require.NoError(t, err)
	var check func(verb string, e ast.Expr)
	check = func(verb string, e ast.Expr) {
		switch e := e.(type) {
		case *ast.StarExpr:
			check(verb, e.X)
		case *ast.IndexExpr:
			check(verb, e.X)
		case *ast.SelectorExpr:
			owner := info.Uses[e.Sel].Pkg()
			if owner.Path() != path && strings.HasPrefix(owner.Path(), listenerInternal) {
				at := files.Position(e.Pos())
				found = append(found, fmt.Sprintf("%s:%d %s %s.%s", at.Filename, at.Line, verb, owner.Name(), e.Sel.Name))
			}
			if verb == "writes" {
				check(verb, e.X)
			}
		}
	}
	for _, source := range sources {
		for node := range ast.Preorder(source) {
			switch node := node.(type) {
			case *ast.AssignStmt:
				for _, target := range node.Lhs {
					check("writes", target)
				}
			case *ast.IncDecStmt:
				check("writes", node.X)
			case *ast.StructType:
				for _, field := range node.Fields.List {
					if len(field.Names) == 0 {
						check("embeds", field.Type)
					}
				}
			}
		}
	}
	return found
}
