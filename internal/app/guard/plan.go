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
	// hasPointers says that a value can lead to a pointer, whose identity a program can tell.
	hasPointers bool
}

// ref is a pointer, a slice, a map or an interface within a value.
type ref struct {
	t         reflect.Type
	kind      reflect.Kind
	offset    uintptr
	key, elem *plan // elem is never that of an array, for a pointer or a slice
	count     int   // how many elem one element of the pointer or slice has
	// lock is the offset of a pointer to a lock beside the reference, or noLock. If that lock is not the state's own,
	// neither is the reference, and other goroutines may be changing what is behind it.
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
	for hasChanged := true; hasChanged; { // a recursive type may need several passes
		hasChanged = false
		for _, p := range made {
			for _, r := range p.refs {
				if !p.hasPointers && r.mayLeadToPointer() {
					p.hasPointers, hasChanged = true, true
				}
			}
		}
	}
	for t, p := range made {
		plans.Store(t, p)
	}
	return p
}

func (r *ref) mayLeadToPointer() bool {
	return r.kind == reflect.Pointer || r.kind == reflect.Interface || r.elem.hasPointers || r.key != nil && r.key.hasPointers
}

// compiler has the plans that are not finished yet.
type compiler map[reflect.Type]*plan

func (c compiler) plan(t reflect.Type) *plan {
	if known, ok := plans.Load(t); ok {
		return known.(*plan)
	}
	if c[t] == nil {
		c[t] = &plan{t: t, size: t.Size()}
		c.addRefs(c[t], t, 0, noLock)
	}
	return c[t]
}

func (c compiler) addRefs(p *plan, t reflect.Type, offset uintptr, lock int) {
	if isConstant(t) {
		return
	}

	r := ref{t: t, kind: t.Kind(), offset: offset, count: 1, lock: lock}
	switch r.kind { //nolint:exhaustive // nothing can copy what is behind a func, a channel or an unsafe.Pointer
	case reflect.Struct:
		for field := range t.Fields() {
			if field.Type.Kind() == reflect.Pointer && field.Type.Elem().PkgPath() == "sync" {
				lock = int(offset + field.Offset) //nolint:gosec // an offset within a value
			}
		}
		for field := range t.Fields() {
			c.addRefs(p, field.Type, offset+field.Offset, lock)
		}
	case reflect.Array:
		for i := range uintptr(t.Len()) {
			before := len(p.refs)
			if c.addRefs(p, t.Elem(), offset+i*t.Elem().Size(), lock); len(p.refs) == before {
				break
			}
		}
	case reflect.Pointer, reflect.Slice:
		elem := t.Elem()
		for ; elem.Kind() == reflect.Array; elem = elem.Elem() {
			r.count *= elem.Len()
		}
		if t.Elem().Size() > 0 {
			r.elem = c.plan(elem)
			p.refs = append(p.refs, r)
		}
	case reflect.Map:
		r.key, r.elem = c.plan(t.Key()), c.plan(t.Elem())
		p.refs = append(p.refs, r)
	case reflect.Interface:
		p.refs = append(p.refs, r)
	}
}

// isConstant reports whether a type points only to memory that no program changes, and whose address has a meaning.
func isConstant(t reflect.Type) bool {
	switch t {
	case reflect.TypeFor[*time.Location](), reflect.TypeFor[protoimpl.MessageState](), reflect.TypeOf(t):
		return true
	}
	return t.PkgPath() == "unique"
}

// block is the memory behind a pointer or a slice.
type block struct {
	at    unsafe.Pointer
	elem  *plan
	count int
}

func (b block) start() uintptr { return uintptr(b.at) }
func (b block) end() uintptr   { return b.start() + uintptr(b.count)*b.elem.size } //nolint:gosec // not negative

func (b block) element(i int) unsafe.Pointer {
	return unsafe.Add(b.at, uintptr(i)*b.elem.size) //nolint:gosec // within the block
}

// slice is the memory of any slice. Its first field is also that of a pointer or a map.
type slice struct {
	at               unsafe.Pointer
	length, capacity int
}

// word returns the address in the pointer, slice or map at p.
func word(p unsafe.Pointer) *unsafe.Pointer { return (*unsafe.Pointer)(p) }

// blockAt returns what the pointer or slice at p refers to.
func (r *ref) blockAt(p unsafe.Pointer) block {
	if r.kind == reflect.Slice {
		return block{*word(p), r.elem, r.count * (*slice)(p).length}
	}
	return block{*word(p), r.elem, r.count}
}

// lockIn returns the lock of the reference in the value at p, or nil.
func (r *ref) lockIn(p unsafe.Pointer) unsafe.Pointer {
	if r.lock == noLock {
		return nil
	}
	return *word(unsafe.Add(p, r.lock)) //nolint:gosec // a field of the value
}

// unbox returns a new variable with the content of an interface, unless that has no references.
func unbox(content reflect.Value) (_ reflect.Value, _ *plan, hasRefs bool) {
	if !content.IsValid() {
		return content, nil, false
	}
	p := planOf(content.Type())
	if len(p.refs) == 0 {
		return content, nil, false
	}
	v := reflect.New(p.t).Elem()
	v.Set(content)
	return v, p, true
}

func addressOf(variable reflect.Value) unsafe.Pointer {
	return unsafe.Pointer(variable.UnsafeAddr()) //nolint:gosec // the pattern that package unsafe allows
}
