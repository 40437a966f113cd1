package guard

import (
	"reflect"
	"sync"
	"time"
	"unsafe"

	"google.golang.org/protobuf/runtime/protoimpl"
)

// plan says where the values of a type have their references. It is made once for each type.
type plan struct {
	t    reflect.Type
	size uintptr
	refs []ref // none if an assignment is a deep copy
	// cloneBlock copies values of the type without reflection. It may be nil.
	cloneBlock blockCloner
	// hasIdentity says that a value can lead to a pointer, a func or a channel, for which it matters who has made it.
	hasIdentity bool
}

// ref is a pointer, a slice, a map, an interface, a func or a channel within a value.
type ref struct {
	t      reflect.Type
	kind   reflect.Kind
	offset uintptr
	field  string // the struct field that has the reference, for an error message; "" if there is none

	key   *plan // of a map
	elem  *plan // of a map, a pointer or a slice; the last two count the elements of an array one by one
	count int   // how many elem one element of the pointer or slice has

	cloneMap mapCloner // nil unless it is a map of commonMaps

	// lock is the offset of a pointer to a lock beside the reference, or noLock. If that lock comes from outside, so
	// does the reference, and other goroutines may be changing what is behind it.
	lock int
}

const noLock = -1

var (
	plans     sync.Map // a *plan for each reflect.Type
	compiling sync.Mutex
)

func planOf(t reflect.Type) *plan {
	if known, ok := plans.Load(t); ok {
		return known.(*plan)
	}

	compiling.Lock()
	defer compiling.Unlock()

	made := make(compiler)
	p := made.plan(t)
	made.findIdentities()
	for t, p := range made {
		plans.Store(t, p)
	}
	return p
}

// compiler has the plans that are not finished yet.
type compiler map[reflect.Type]*plan

func (c compiler) plan(t reflect.Type) *plan {
	if known, ok := plans.Load(t); ok {
		return known.(*plan)
	}
	if c[t] == nil {
		c[t] = &plan{t: t, size: t.Size(), cloneBlock: blockClonerOf(t)}
		c.addRefs(c[t], ref{t: t, lock: noLock})
	}
	return c[t]
}

// addRefs adds the references within a part of a value to the value's plan. part has a type and says where it is.
func (c compiler) addRefs(p *plan, part ref) {
	if isConstant(part.t) || part.t.Size() == 0 {
		return
	}

	part.kind = part.t.Kind()
	switch part.kind { //nolint:exhaustive // the other kinds refer to nothing that can be changed
	case reflect.Struct:
		c.addFields(p, part)
	case reflect.Array:
		c.addElements(p, part)
	case reflect.Pointer, reflect.Slice:
		c.addBlock(p, part)
	case reflect.Map:
		part.key = c.plan(part.t.Key())
		part.elem = c.plan(part.t.Elem())
		part.cloneMap = commonMaps[[2]reflect.Type{part.key.t, part.elem.t}]
		p.refs = append(p.refs, part)
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.UnsafePointer:
		p.refs = append(p.refs, part)
	}
}

func (c compiler) addFields(p *plan, part ref) {
	for field := range part.t.Fields() {
		if field.Type.Kind() == reflect.Pointer && field.Type.Elem().PkgPath() == "sync" {
			part.lock = int(part.offset + field.Offset)
		}
	}

	for field := range part.t.Fields() {
		name := part.t.String() + "." + field.Name
		c.addRefs(p, ref{t: field.Type, offset: part.offset + field.Offset, field: name, lock: part.lock})
	}
}

func (c compiler) addElements(p *plan, array ref) {
	element := array
	element.t = array.t.Elem()
	before := len(p.refs)
	for range array.t.Len() {
		c.addRefs(p, element)
		if len(p.refs) == before { // then no element has any
			return
		}
		element.offset += element.t.Size()
	}
}

func (c compiler) addBlock(p *plan, r ref) {
	elem := r.t.Elem()
	if elem.Size() == 0 {
		return
	}

	r.count = 1
	for ; elem.Kind() == reflect.Array; elem = elem.Elem() {
		r.count *= elem.Len()
	}
	r.elem = c.plan(elem)
	p.refs = append(p.refs, r)
}

// findIdentities sets hasIdentity in all new plans. A recursive type can need several passes.
func (c compiler) findIdentities() {
	for hasChanged := true; hasChanged; {
		hasChanged = false
		for _, p := range c {
			for i := range p.refs {
				if !p.hasIdentity && p.refs[i].hasIdentity() {
					p.hasIdentity = true
					hasChanged = true
				}
			}
		}
	}
}

func (r *ref) hasIdentity() bool {
	switch r.kind { //nolint:exhaustive // any other reference has an identity itself, or can hold one
	case reflect.Slice:
		return r.elem.hasIdentity
	case reflect.Map:
		return r.key.hasIdentity || r.elem.hasIdentity
	}
	return true
}

// isConstant reports whether a type points only to memory that no program changes, and whose address has a meaning.
func isConstant(t reflect.Type) bool {
	switch t {
	case reflect.TypeFor[*time.Location](), reflect.TypeFor[protoimpl.MessageState](), reflect.TypeOf(t):
		return true
	}
	return t.PkgPath() == "unique"
}

// in returns the address of the reference within the value at an address.
func (r *ref) in(value unsafe.Pointer) unsafe.Pointer {
	return unsafe.Add(value, r.offset)
}

// variableIn returns the reference within the value at an address. It can be set, even if it is an unexported field.
func (r *ref) variableIn(value unsafe.Pointer) reflect.Value {
	return reflect.NewAt(r.t, r.in(value)).Elem()
}

// lockIn returns the lock beside the reference within the value at an address, or nil.
func (r *ref) lockIn(value unsafe.Pointer) unsafe.Pointer {
	if r.lock == noLock {
		return nil
	}
	return *(*unsafe.Pointer)(unsafe.Add(value, r.lock))
}

// sliceHeader is how Go stores a slice.
type sliceHeader struct {
	at               unsafe.Pointer
	length, capacity int
}

// block is the memory behind a pointer or a slice.
type block struct {
	at    unsafe.Pointer
	elem  *plan
	count int
}

func (b block) start() uintptr { return uintptr(b.at) }

func (b block) end() uintptr { return b.start() + uintptr(b.count)*b.elem.size }

func (b block) element(i int) unsafe.Pointer {
	return unsafe.Add(b.at, uintptr(i)*b.elem.size)
}

// unbox returns a new variable with the content of an interface. The plan is nil if the content has no references.
func unbox(content reflect.Value) (reflect.Value, *plan) {
	if !content.IsValid() {
		return content, nil
	}
	p := planOf(content.Type())
	if len(p.refs) == 0 {
		return content, nil
	}

	variable := reflect.New(p.t).Elem()
	variable.Set(content)
	return variable, p
}

func addressOf(variable reflect.Value) unsafe.Pointer {
	return unsafe.Pointer(variable.UnsafeAddr()) //nolint:gosec // the pattern that package unsafe allows
}
