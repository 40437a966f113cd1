package apicheck

import (
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"slices"
)

// expose makes apidiff compare what it would ignore, by declaring each of these as a further exported name:
//
//   - the fields and methods of a type, because it may be an alias of an internal one
//   - the tags of fields, which define JSON keys and protobuf field numbers
//   - the arguments of another package's generic type, such as the events in an iter.Seq2
func expose(pkg *types.Package) {
	declare := func(name string, t types.Type) {
		for i, argument := range arguments(instantiated(t)) {
			pkg.Scope().Insert(types.NewVar(token.NoPos, pkg, fmt.Sprintf("%s, type argument %d", name, i+1), argument))
		}
	}
	declareMember := func(name string, t types.Type) {
		pkg.Scope().Insert(types.NewVar(token.NoPos, pkg, name+", type", t))
		declare(name, t)
	}
	for _, name := range pkg.Scope().Names() {
		object := pkg.Scope().Lookup(name)
		t := instantiated(object.Type())
		declare(name, t)
		if _, isType := object.(*types.TypeName); !isType {
			continue
		}
		declare(name+", definition", t.Underlying())
		receiver := t
		if !types.IsInterface(receiver) {
			receiver = types.NewPointer(receiver)
		}
		for method := range types.NewMethodSet(receiver).Methods() {
			if method.Obj().Exported() {
				declareMember(name+"."+method.Obj().Name(), method.Type())
			}
		}
		fields, isStruct := t.Underlying().(*types.Struct)
		for i := 0; isStruct && i < fields.NumFields(); i++ {
			if !fields.Field(i).Exported() {
				continue
			}
			field := name + "." + fields.Field(i).Name()
			declareMember(field, fields.Field(i).Type())
			if tag := fields.Tag(i); tag != "" {
				pkg.Scope().Insert(types.NewConst(token.NoPos, pkg, field+", tag", types.Typ[types.String], constant.MakeString(tag)))
			}
		}
	}
}

// instantiated replaces the parameters of a generic type or function with [0]bool, [1]bool and so on, because apidiff
// cannot compare a parameter outside its declaration.
func instantiated(t types.Type) types.Type {
	generic, canBeGeneric := t.(interface{ TypeParams() *types.TypeParamList })
	instance, canBeInstance := t.(interface{ TypeArgs() *types.TypeList })
	if !canBeGeneric || generic.TypeParams().Len() == 0 {
		return t
	}
	if canBeInstance && instance.TypeArgs().Len() > 0 {
		return t
	}

	var placeholders []types.Type
	for i := range generic.TypeParams().Len() {
		placeholders = append(placeholders, types.NewArray(types.Typ[types.Bool], int64(i)))
	}
	t, _ = types.Instantiate(nil, t, placeholders, false) // only the validation can fail
	return t
}

// arguments returns the type arguments that occur in a type.
func arguments(t types.Type) (found []types.Type) {
	var parts []types.Type
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		found = slices.Collect(t.TypeArgs().Types())
		parts = slices.Clone(found)
	case interface{ Elem() types.Type }:
		parts = append(parts, t.Elem())
	case *types.Signature:
		parts = append(parts, t.Params(), t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			parts = append(parts, v.Type())
		}
	}
	for _, part := range parts {
		found = append(found, arguments(part)...)
	}
	return found
}
