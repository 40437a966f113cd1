package apicheck

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// An api is one API text and the program that uses what it lists.
type api struct {
	name, source string // of the text
	path         string // of the package
	fset         *token.FileSet
	file         *ast.File
	declared     map[string]*ast.TypeSpec
	parameters   string // the type parameters of the current declaration with their constraints, in brackets
	arguments    string // the same without the constraints
	out          strings.Builder
	err          error // the last form that the generator does not know
}

// receiverParameters matches the beginning of a method of a generic type. The text has the constraints of the type
// parameters there, which Go does not allow.
var receiverParameters = regexp.MustCompile(`(?m)^(func \(\*?\w+)\[.*?\]\) `)

// parse reads an API text.
func parse(name, source string) (*api, error) {
	a := &api{name: name, source: source, fset: token.NewFileSet(), declared: make(map[string]*ast.TypeSpec)}
	first, _, _ := strings.Cut(source, "\n")
	var ok bool
	if _, a.path, ok = strings.Cut(first, " // "); !ok {
		return nil, fmt.Errorf("%s: the first line does not end with the import path of the package", name)
	}
	var err error
	a.file, err = parser.ParseFile(a.fset, name, receiverParameters.ReplaceAllString(source, "$1) "), parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, spec := range typeSpecs(a.file) {
		a.declared[spec.Name.Name] = spec
	}
	return a, nil
}

func typeSpecs(file *ast.File) (specs []*ast.TypeSpec) {
	for _, decl := range file.Decls {
		if g, ok := decl.(*ast.GenDecl); ok && g.Tok == token.TYPE {
			for _, spec := range g.Specs {
				specs = append(specs, spec.(*ast.TypeSpec))
			}
		}
	}
	return specs
}

// program returns a Go file that uses every name of the text. Generic names are used in generic functions with the same
// constraints, so the program also fails if a constraint allows fewer types than before.
func (a *api) program() (string, error) {
	a.out.Reset()
	a.printf("package program\n\nimport %q\n", a.path)
	for _, spec := range a.file.Imports {
		a.printf("import %s\n", spec.Path.Value)
	}
	for _, decl := range a.file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			if d.Recv == nil {
				a.function(d)
			} else {
				a.method(d)
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				switch s := spec.(type) {
				case *ast.ValueSpec:
					a.value(d.Tok, s)
				case *ast.TypeSpec:
					a.typ(s)
				}
			}
		}
	}
	return a.out.String(), a.err
}

// begin sets the type parameters of the declaration that is used next.
func (a *api) begin(list *ast.FieldList) {
	a.parameters, a.arguments = "", ""
	if list == nil {
		return
	}
	var parameters, arguments []string
	for _, f := range list.List {
		for _, n := range f.Names {
			parameters, arguments = append(parameters, n.Name+" "+a.text(f.Type)), append(arguments, n.Name)
		}
	}
	a.parameters, a.arguments = "["+strings.Join(parameters, ", ")+"]", "["+strings.Join(arguments, ", ")+"]"
}

// in writes a function with the current type parameters. The format has what follows them.
func (a *api) in(format string, args ...any) {
	a.printf("func _%s%s\n", a.parameters, fmt.Sprintf(format, args...))
}

// qualified returns a name of the package as the program writes it.
func (a *api) qualified(name string) string { return a.file.Name.Name + "." + name }

// value uses a constant or a variable. A name without a type is an untyped constant.
func (a *api) value(tok token.Token, s *ast.ValueSpec) {
	name := a.qualified(s.Names[0].Name)
	if tok == token.VAR {
		a.printf("var _ *%s = &%s\n", a.text(s.Type), name)
		return
	}
	value := a.text(s.Values[0])
	if s.Type != nil {
		a.printf("func _() *%s { v := %s; return &v }\n", a.text(s.Type), name)
	} else {
		kind := "int"
		if strings.HasPrefix(value, `"`) {
			kind = "string"
		} else if _, err := strconv.ParseInt(value, 10, 64); err != nil {
			a.unknown(s, "an untyped constant of this kind")
		}
		a.printf("func _() { type own %s; var _ own = %s }\n", kind, name)
	}
	// The compiler refuses a map literal with the same key twice.
	a.printf("var _ = map[bool]string{false: \"\", %s == %s: \"has its value\"}\n", name, value)
}

// function uses a function as a value.
func (a *api) function(d *ast.FuncDecl) {
	a.begin(d.Type.TypeParams)
	a.in("() { var _ %s = %s%s }", a.text(d.Type), a.qualified(d.Name.Name), a.arguments)
}

// method uses a method as a value and calls it.
func (a *api) method(d *ast.FuncDecl) {
	a.begin(a.declared[fieldName(d.Recv.List[0])].TypeParams)
	receiver := a.text(d.Recv.List[0].Type) + a.arguments
	if hasUnexportedType(d.Type) {
		a.in("(v %s) { _ = v.%s }", receiver, d.Name.Name)
		return
	}
	types := append([]string{receiver}, a.types(d.Type.Params)...)
	a.in("() { var _ func(%s) %s = (%s).%s }", strings.Join(types, ", "), a.results(d.Type, ""), receiver, d.Name.Name)
	a.call(receiver, d.Name.Name, d.Type)
}

// call calls a method of a value.
func (a *api) call(receiver, method string, f *ast.FuncType) {
	declared, arguments := []string{"v " + receiver}, []string(nil)
	for i, p := range a.types(f.Params) {
		declared = append(declared, fmt.Sprintf("p%d %s", i, p))
		argument := fmt.Sprintf("p%d", i)
		if strings.HasPrefix(p, "...") {
			argument += "..."
		}
		arguments = append(arguments, argument)
	}
	answer := ""
	if f.Results != nil {
		answer = "return "
	}
	a.in("(%s) %s { %sv.%s(%s) }", strings.Join(declared, ", "), a.results(f, ""), answer, method, strings.Join(arguments, ", "))
}

// typ uses a type.
func (a *api) typ(s *ast.TypeSpec) {
	a.begin(s.TypeParams)
	name := a.qualified(s.Name.Name) + a.arguments
	a.in("(*%s) {}", name)
	if hasUnexportedType(s.Type) { // such as func(*config): users can only pass the values on
		return
	}
	if s.Assign.IsValid() {
		a.in("(v *%s) *%s { return v }", name, a.text(s.Type))
		return
	}
	switch t := s.Type.(type) {
	case *ast.StructType:
		a.structure(name, t)
	case *ast.InterfaceType:
		a.interfaceType("own"+s.Name.Name, name, t)
	case *ast.Ident: // string and the like
		a.printf("type own%s[T ~%s] struct{}\n", s.Name.Name, t.Name)
		a.in("(own%s[%s]) {}", s.Name.Name, name)
	default:
		a.in("(v %s) %s { return v }", a.text(t), name)
		a.in("(v %s) %s { return v }", name, a.text(t))
	}
}

// structure sets each field of a structure in a literal, and reads it.
func (a *api) structure(name string, t *ast.StructType) {
	a.in("() { _ = &%s{} }", name)
	for _, f := range t.Fields.List {
		if hasUnexportedType(f.Type) {
			a.in("(v *%[1]s) { _ = &%[1]s{%[2]s: v.%[2]s} }", name, fieldName(f))
			continue
		}
		a.in("(p %[1]s) *%[1]s { v := &%[2]s{%[3]s: p}; return &v.%[3]s }", a.text(f.Type), name, fieldName(f))
	}
}

// fieldName returns the name of a field. For an embedded field or a receiver, it is the name of the type.
func fieldName(f *ast.Field) string {
	if f.Names != nil {
		return f.Names[0].Name
	}
	name, _, _ := strings.Cut(types.ExprString(f.Type), "[")
	return name[strings.LastIndexAny(name, "*.")+1:]
}

// interfaceType calls each method of an interface, and implements the interface with the type own.
func (a *api) interfaceType(own, name string, t *ast.InterfaceType) {
	var embedded []string
	var methods []*ast.Field
	for _, m := range t.Methods.List {
		if m.Names == nil { // if it is one of this repository, its own text guards its methods
			embedded = append(embedded, a.text(m.Type))
			a.in("(v %s) %s { return v }", name, a.text(m.Type))
		} else {
			methods = append(methods, m)
			a.in("(v %s) %s { return v.%s }", name, a.text(m.Type), fieldName(m))
		}
	}
	for _, c := range a.file.Comments { // "and unexported methods" is the only one that can stand in an interface
		if t.Pos() < c.Pos() && c.End() < t.End() {
			return // users cannot implement it
		}
	}
	a.printf("type %s%s struct{ %s }\n", own, a.parameters, strings.Join(embedded, "; "))
	for _, m := range methods {
		f := m.Type.(*ast.FuncType)
		a.printf("func (%s%s) %s(%s) %s { return }\n", own, a.arguments, fieldName(m), strings.Join(a.types(f.Params), ", "), a.results(f, "r"))
	}
	a.in("() %s { return %s%s{} }", name, own, a.arguments)
}

// hasUnexportedType reports whether a type, or a parameter or result of it, is one that other packages cannot name.
// The oneof fields of protobuf messages and their methods have such types.
func hasUnexportedType(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return !e.IsExported() && types.Universe.Lookup(e.Name) == nil
	case *ast.StarExpr:
		return hasUnexportedType(e.X)
	case *ast.FuncType:
		has := func(list *ast.FieldList) bool {
			return list != nil && slices.ContainsFunc(list.List, func(f *ast.Field) bool { return hasUnexportedType(f.Type) })
		}
		return has(e.Params) || has(e.Results)
	}
	return false
}
