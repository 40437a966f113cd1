package engine

import (
	"reflect"
	"sync"
	"time"
)

// sizeOf returns about how many bytes a value needs, with all that it points to.
func sizeOf(value any) int {
	var m measurement
	m.add(reflect.ValueOf(value))
	return m.bytes
}

type measurement struct {
	bytes int
	seen  map[uintptr]bool // so that shared memory counts once, and a cycle ends
}

// add adds the memory that a value points to.
func (m *measurement) add(v reflect.Value) {
	switch v.Kind() { //nolint:exhaustive // the others point to nothing that can be measured
	case reflect.String:
		m.bytes += v.Len()
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() && (v.Kind() == reflect.Interface || m.isNew(v)) && !shapeOf(v.Elem().Type()).hasLock {
			m.addWhole(v.Elem())
		}
	case reflect.Struct:
		if s := shapeOf(v.Type()); !s.hasLock {
			for _, i := range s.fields {
				m.add(v.Field(i))
			}
		}
	case reflect.Slice, reflect.Array:
		element := v.Type().Elem()
		isFlat := shapeOf(element).isFlat
		if v.Kind() == reflect.Slice {
			if v.Len() == 0 || !isFlat && !m.isNew(v) {
				return
			}
			m.bytes += v.Len() * int(element.Size())
		}
		for i := 0; !isFlat && i < v.Len(); i++ {
			m.add(v.Index(i))
		}
	case reflect.Map:
		if v.Len() > 0 && m.isNew(v) {
			for entries := v.MapRange(); entries.Next(); {
				m.addWhole(entries.Key())
				m.addWhole(entries.Value())
			}
		}
	}
}

func (m *measurement) addWhole(v reflect.Value) {
	m.bytes += int(v.Type().Size())
	m.add(v)
}

func (m *measurement) isNew(v reflect.Value) bool {
	if m.bytes < 4096 { // a small value needs no map, and a cycle soon makes it larger
		return true
	}
	if m.seen == nil {
		m.seen = make(map[uintptr]bool)
	}
	isNew := !m.seen[v.Pointer()]
	m.seen[v.Pointer()] = true
	return isNew
}

// shape is what a measurement needs to know of a type.
type shape struct {
	isFlat  bool  // its values point to nothing
	fields  []int // of a struct: those that are not flat
	hasLock bool  // a struct with a field of package sync. Others can change it, so it is not read
}

var shapes sync.Map // of *shape, by reflect.Type

func shapeOf(t reflect.Type) *shape {
	if known, ok := shapes.Load(t); ok {
		return known.(*shape)
	}
	s := &shape{isFlat: t.Kind() <= reflect.Complex128 || t == reflect.TypeFor[time.Time]()}
	switch {
	case t.Kind() == reflect.Array:
		s.isFlat = shapeOf(t.Elem()).isFlat
	case t.Kind() == reflect.Struct && !s.isFlat:
		for i := range t.NumField() {
			field := t.Field(i).Type
			if !shapeOf(field).isFlat {
				s.fields = append(s.fields, i)
			}
			if field.Kind() == reflect.Pointer {
				field = field.Elem()
			}
			s.hasLock = s.hasLock || field.PkgPath() == "sync"
		}
		s.isFlat = len(s.fields) == 0
	}
	shapes.Store(t, s)
	return s
}
