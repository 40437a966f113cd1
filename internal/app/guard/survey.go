package guard

import (
	"cmp"
	"reflect"
	"slices"
	"unsafe"
)

// layout has what a copier must know about a value beyond its type. For a tree that owns all its memory, it is empty.
type layout struct {
	foreign map[unsafe.Pointer]bool // pointers that Evolve has not made, such as sentinels and services
	maps    map[unsafe.Pointer]bool // those that the value has more than once
	blocks  []block                 // those into which it points more than once, in the order of their addresses
	// isTwinShared says that Evolve has taken a map or a slice from outside, so the twin is no copy.
	isTwinShared bool
}

// The marks of a block or a map in a survey.
const (
	inState = 1 << iota
	inTwin
	again  // the state has it more than once
	inBoth = inState | inTwin
)

// survey walks a state and its twin side by side, one level of references at a time. So it knows that both have a
// pointer before it would follow it, and never reads memory that others may be changing.
type survey struct {
	*layout
	marks map[block]uint8 // a map has only an address
	next  []visit
}

type visit struct {
	block
	ref  *ref
	side uint8
	lock unsafe.Pointer
}

// layoutOf examines a state. twin is nil, or the result of the same events in other memory.
func layoutOf(state, twin any) *layout {
	s := survey{layout: new(layout), marks: make(map[block]uint8)}
	s.addContent(reflect.ValueOf(state), inState)
	s.addContent(reflect.ValueOf(twin), inTwin)
	for level := []visit(nil); len(s.next) > 0; {
		level, s.next = s.next, level[:0]
		for i := range level {
			s.follow(&level[i])
		}
	}

	blocks := make([]block, 0, len(s.marks))
	for b, marks := range s.marks {
		switch {
		case marks&inState == 0 || s.foreign[b.at]:
		case b.elem == nil && marks&again != 0:
			add(&s.maps, b.at)
		case b.elem != nil && marks&again != 0:
			blocks = append(blocks, b, b)
		case b.elem != nil:
			blocks = append(blocks, b)
		}
	}
	s.blocks = overlapsOf(blocks)
	return s.layout
}

func add(set *map[unsafe.Pointer]bool, p unsafe.Pointer) {
	if *set == nil {
		*set = make(map[unsafe.Pointer]bool)
	}
	(*set)[p] = true
}

// overlapsOf joins the blocks that overlap, as a slice does with a pointer to one of its elements, and drops the others.
func overlapsOf(blocks []block) (joined []block) {
	slices.SortFunc(blocks, func(a, b block) int {
		if a.at != b.at {
			return cmp.Compare(a.start(), b.start())
		}
		return cmp.Compare(b.end(), a.end())
	})
	for len(blocks) > 0 {
		outer, n := blocks[0], 1
		for ; n < len(blocks) && blocks[n].start() < outer.end(); n++ {
			if end := blocks[n].end(); end > outer.end() { // both are parts of one array
				outer.count = int((end - outer.start()) / outer.elem.size) //nolint:gosec // the length of that array at most
			}
		}
		if n > 1 {
			joined = append(joined, outer)
		}
		blocks = blocks[n:]
	}
	return joined
}

func (s *survey) addContent(content reflect.Value, side uint8) {
	if v, p, hasRefs := unbox(content); hasRefs {
		s.add(p, addressOf(v), side)
	}
}

// add marks the references of the value at an address.
func (s *survey) add(p *plan, value unsafe.Pointer, side uint8) {
	for i := range p.refs {
		r := &p.refs[i]
		at := unsafe.Add(value, r.offset) //nolint:gosec // a field of the value
		b := block{at: *word(at)}
		switch {
		case b.at == nil:
			continue
		case r.kind == reflect.Interface:
			s.addContent(reflect.NewAt(r.t, at).Elem().Elem(), side)
			continue
		case r.kind != reflect.Map:
			b = r.blockAt(at)
		}

		marks := s.marks[b]
		if marks&side == inState {
			marks |= again
		}
		s.marks[b] = marks | side
		switch {
		case (marks|side)&inBoth != inBoth:
		case r.kind == reflect.Pointer:
			add(&s.foreign, b.at)
		case r.kind == reflect.Map || (*slice)(at).capacity > 0:
			s.isTwinShared = true
		}
		if marks&side == 0 && (len(r.elem.refs) > 0 || r.key != nil && len(r.key.refs) > 0) {
			s.next = append(s.next, visit{b, r, side, r.lockIn(value)})
		}
	}
}

func (s *survey) follow(v *visit) {
	r := v.ref
	switch {
	case s.foreign[v.lock] || r.kind == reflect.Pointer && s.foreign[v.at]:
	case r.kind == reflect.Map:
		key, value := reflect.New(r.key.t).Elem(), reflect.New(r.elem.t).Elem()
		for entries := reflect.NewAt(r.t, unsafe.Pointer(&v.at)).Elem().MapRange(); entries.Next(); { //nolint:gosec // a map is one word
			key.SetIterKey(entries)
			value.SetIterValue(entries)
			s.add(r.key, addressOf(key), v.side)
			s.add(r.elem, addressOf(value), v.side)
		}
	default:
		for i := range v.count {
			s.add(v.elem, v.element(i), v.side)
		}
	}
}
