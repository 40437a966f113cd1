package guard

import (
	"cmp"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"unsafe"
)

// Layout has what a copier must know about a value beyond its type. It is nil for a tree that owns all its memory.
type Layout struct {
	foreign map[unsafe.Pointer]bool // the pointers from outside, such as sentinels and services
	maps    map[unsafe.Pointer]bool // the maps that the value has more than once
	blocks  []block                 // the blocks into which it points more than once, in the order of their addresses
}

// findings is the result of a survey.
type findings struct {
	layout *Layout
	// uncopyable is a func, a channel or an unsafe.Pointer that does not come from outside, or nil.
	uncopyable *ref
}

// marks says who has a reference.
type marks uint8

const (
	inValue marks = 1 << iota
	inTwin
	again  // the value has it more than once
	inBoth = inValue | inTwin
)

// survey walks a value and its twin side by side, one level of references at a time. So it knows that both have a
// pointer before it would follow it, and never reads memory that others may be changing.
//
// Most blocks overlap no other, and a bitmap tells that much faster than marks do. So they wait in lists, which count
// only once a new block has touched memory that was seen before.
type survey struct {
	Layout
	leaves []block         // the value's slices whose elements have no references; they need no marks
	marks  map[block]marks // a map has only an address
	opaque []opaque
	next   []visit

	seen        bitmap
	apart       []sidedBlock // the blocks and maps that wait for their marks
	apartLeaves int          // how many of the last leaves wait
}

// sidedBlock is a block or a map that one side has.
type sidedBlock struct {
	block
	side marks
}

// visit is a block or a map whose references are still to be marked.
type visit struct {
	block
	entries reflect.Value // the map
	ref     *ref
	side    marks
	lock    unsafe.Pointer
}

// opaque is a reference that reflection cannot follow.
type opaque struct {
	identity any
	ref      *ref
	side     marks
	lock     unsafe.Pointer
}

// examine surveys a value. twin is nil, or a value that the same code has built in other memory.
func examine(value, twin any) findings {
	var s survey
	s.addContent(reflect.ValueOf(value), inValue)
	s.addContent(reflect.ValueOf(twin), inTwin)

	var level []visit
	for len(s.next) > 0 {
		level, s.next = s.next, level[:0]
		for i := range level {
			s.follow(&level[i])
		}
	}

	s.findAliases()
	found := findings{uncopyable: s.findUncopyable()}
	if len(s.foreign)+len(s.maps)+len(s.blocks) > 0 {
		found.layout = new(s.Layout)
	}
	return found
}

func (s *survey) addContent(content reflect.Value, side marks) {
	if variable, p := unbox(content); p != nil {
		s.add(p, addressOf(variable), side)
	}
}

// add marks the references of the value at an address.
func (s *survey) add(p *plan, value unsafe.Pointer, side marks) {
	for i := range p.refs {
		r := &p.refs[i]
		next := visit{ref: r, side: side, lock: r.lockIn(value)}
		if r.kind == reflect.Pointer { // the most frequent kind needs no reflection
			next.block = block{*(*unsafe.Pointer)(r.in(value)), r.elem, r.count}
			s.mark(next)
			continue
		}

		switch variable := r.variableIn(value); {
		case variable.IsNil():
		case r.kind == reflect.Interface:
			s.addContent(variable.Elem(), side)
		case r.kind == reflect.Map:
			next.at = variable.UnsafePointer()
			next.entries = reflect.ValueOf(variable.Interface()) // the variable can be overwritten before the visit
			s.mark(next)
		case r.kind == reflect.Func && isOfConstant(variable):
		case r.kind != reflect.Slice:
			s.opaque = append(s.opaque, opaque{identityOf(variable), r, side, next.lock})
		case variable.Len() == 0:
		case len(r.elem.refs) > 0:
			next.block = block{variable.UnsafePointer(), r.elem, r.count * variable.Len()}
			s.mark(next)
		case side == inValue:
			s.addLeaf(block{variable.UnsafePointer(), r.elem, r.count * variable.Len()})
		}
	}
}

func (s *survey) addLeaf(b block) {
	s.leaves = push(s.leaves, b)
	s.apartLeaves++
	if s.seen.add(b) {
		s.markWaiting()
	}
}

// identityOf returns a comparable value for a variable of a func, a channel or an unsafe.Pointer. Go cannot compare
// funcs, but whatever their representation is, two variables with the same bytes hold the same func.
func identityOf(variable reflect.Value) any {
	if variable.Kind() == reflect.Func {
		return *(*[unsafe.Sizeof(func() {})]byte)(addressOf(variable))
	}
	return variable.UnsafePointer()
}

// isOfConstant reports whether a func is a method of a UUID or a time, such as e.Event.ID.String. It has its own copy
// of the receiver and never changes it, so states can share it. Go does not tell what any other func has captured.
func isOfConstant(f reflect.Value) bool {
	name := runtime.FuncForPC(f.Pointer()).Name()
	return strings.HasPrefix(name, "github.com/google/uuid.UUID.") || strings.HasPrefix(name, "time.Time.")
}

// mark records that one side has a block or a map, and queues it if that is new.
func (s *survey) mark(v visit) {
	if v.at == nil {
		return
	}

	before := s.record(v.block, v.side)
	if (before|v.side)&inBoth == inBoth && v.ref.kind == reflect.Pointer {
		insert(&s.foreign, v.at)
	}

	hasKeysToFollow := v.ref.key != nil && len(v.ref.key.refs) > 0
	hasMore := len(v.ref.elem.refs) > 0 || hasKeysToFollow
	if hasMore && before&v.side == 0 {
		s.next = push(s.next, v)
	}
}

// record notes that one side has a block or a map, and returns its earlier marks.
func (s *survey) record(b block, side marks) marks {
	before := s.marks[b]
	if before == 0 {
		if !s.seen.add(b) {
			s.apart = push(s.apart, sidedBlock{b, side})
			return 0
		}
		s.markWaiting()
		before = s.marks[b]
	}

	after := before | side
	if before&side == inValue {
		after |= again
	}
	s.marks[b] = after
	return before
}

// markWaiting makes all blocks count, because one of them may overlap a new block.
func (s *survey) markWaiting() {
	if s.marks == nil {
		s.marks = make(map[block]marks, len(s.apart))
	}
	for _, b := range s.apart {
		s.marks[b.block] = b.side
	}

	s.apart = s.apart[:0]
	s.apartLeaves = 0
}

func (s *survey) follow(v *visit) {
	r := v.ref
	isForeignPointer := r.kind == reflect.Pointer && s.foreign[v.at]
	if isForeignPointer || s.foreign[v.lock] {
		return
	}

	if r.kind != reflect.Map {
		for i := range v.count {
			s.add(v.elem, v.element(i), v.side)
		}
		return
	}

	key := reflect.New(r.key.t).Elem()
	value := reflect.New(r.elem.t).Elem()
	for entries := v.entries.MapRange(); entries.Next(); {
		key.SetIterKey(entries)
		value.SetIterValue(entries)
		s.add(r.key, addressOf(key), v.side)
		s.add(r.elem, addressOf(value), v.side)
	}
}

// findAliases records the maps and blocks that the value reaches in more than one way.
func (s *survey) findAliases() {
	blocks := s.leaves[:len(s.leaves)-s.apartLeaves]
	for b, m := range s.marks {
		isMap := b.elem == nil
		switch {
		case m&inValue == 0 || s.foreign[b.at]:
		case isMap && m&again != 0:
			insert(&s.maps, b.at)
		case isMap:
		case m&again != 0:
			blocks = append(blocks, b, b)
		default:
			blocks = append(blocks, b)
		}
	}
	s.blocks = overlapsOf(blocks)
}

// overlapsOf joins the blocks that overlap, as a slice does with a pointer to one of its elements, and drops the
// others.
func overlapsOf(blocks []block) (joined []block) {
	slices.SortFunc(blocks, func(a, b block) int {
		if a.at != b.at {
			return cmp.Compare(a.start(), b.start())
		}
		return cmp.Compare(b.end(), a.end())
	})

	for len(blocks) > 0 {
		outer := blocks[0]
		n := 1
		for ; n < len(blocks) && blocks[n].start() < outer.end(); n++ {
			if end := blocks[n].end(); end > outer.end() { // both are parts of one array
				outer.count = int((end - outer.start()) / outer.elem.size)
			}
		}
		if n > 1 {
			joined = append(joined, outer)
		}
		blocks = blocks[n:]
	}
	return joined
}

// findUncopyable returns an opaque reference that only the value has, or nil.
func (s *survey) findUncopyable() *ref {
	if len(s.opaque) == 0 {
		return nil
	}

	ofTwin := make(map[any]bool)
	for _, o := range s.opaque {
		if o.side == inTwin {
			ofTwin[o.identity] = true
		}
	}
	for _, o := range s.opaque {
		if !ofTwin[o.identity] && !s.foreign[o.lock] {
			return o.ref
		}
	}
	return nil
}

// push appends to a list, and doubles a full one. append would add only a quarter to a long list, and so copy it often.
func push[E any](list []E, element E) []E {
	if len(list) == cap(list) {
		list = slices.Grow(list, max(len(list), 4))
	}
	return append(list, element)
}

func insert(set *map[unsafe.Pointer]bool, p unsafe.Pointer) {
	if *set == nil {
		*set = make(map[unsafe.Pointer]bool)
	}
	(*set)[p] = true
}
