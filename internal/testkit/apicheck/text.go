package apicheck

import (
	"fmt"
	"go/ast"
	"strings"
)

func (a *api) printf(format string, args ...any) { _, _ = fmt.Fprintf(&a.out, format, args...) }

// text returns a type or a value as another package has to write it.
func (a *api) text(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		if a.declared[e.Name] != nil {
			return a.qualified(e.Name)
		}
		return e.Name
	case *ast.BasicLit:
		return e.Value
	case *ast.UnaryExpr:
		return e.Op.String() + a.text(e.X)
	case *ast.SelectorExpr:
		return e.X.(*ast.Ident).Name + "." + e.Sel.Name
	case *ast.StarExpr:
		return "*" + a.text(e.X)
	case *ast.Ellipsis:
		return "..." + a.text(e.Elt)
	case *ast.ArrayType:
		if e.Len == nil {
			return "[]" + a.text(e.Elt)
		}
		return "[" + a.text(e.Len) + "]" + a.text(e.Elt)
	case *ast.MapType:
		return "map[" + a.text(e.Key) + "]" + a.text(e.Value)
	case *ast.ChanType:
		return [...]string{ast.SEND: "chan<- ", ast.RECV: "<-chan ", ast.SEND | ast.RECV: "chan "}[e.Dir] + a.text(e.Value)
	case *ast.StructType:
		if e.Fields.NumFields() == 0 {
			return "struct{}"
		}
	case *ast.FuncType:
		return "func(" + strings.Join(a.types(e.Params), ", ") + ") " + a.results(e, "")
	case *ast.IndexExpr:
		return a.text(e.X) + "[" + a.text(e.Index) + "]"
	case *ast.IndexListExpr:
		arguments := make([]string, len(e.Indices))
		for i, argument := range e.Indices {
			arguments[i] = a.text(argument)
		}
		return a.text(e.X) + "[" + strings.Join(arguments, ", ") + "]"
	}
	a.unknown(e, fmt.Sprintf("the form %T", e))
	return ""
}

// unknown makes the program fail, so that no name is left out without a message.
func (a *api) unknown(n ast.Node, what string) {
	a.err = fmt.Errorf("%s: the generator does not know %s", a.fset.Position(n.Pos()), what)
}

// results returns the types of the results, in parentheses. With a prefix they get names that begin with it.
func (a *api) results(f *ast.FuncType, prefix string) string {
	types := a.types(f.Results)
	if types == nil {
		return ""
	}
	if prefix != "" {
		for i := range types {
			types[i] = fmt.Sprintf("%s%d %s", prefix, i, types[i])
		}
	}
	return "(" + strings.Join(types, ", ") + ")"
}

// types returns the type of each parameter or result.
func (a *api) types(list *ast.FieldList) (types []string) {
	if list == nil {
		return nil
	}
	for _, f := range list.List {
		for range max(1, len(f.Names)) {
			types = append(types, a.text(f.Type))
		}
	}
	return types
}
