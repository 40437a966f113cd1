// Package jsonfields says how encoding/json treats a type: which fields of a struct it stores under which keys, and
// which methods it calls. No other package parses the json tags of users' types.
//
// The rules are those of json.Marshal and json.Unmarshal in encoding/json, which accept the invalid tags that
// encoding/json/v2 rejects. A test compares them on random types.
package jsonfields

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// Member is a field of a struct, or of a struct that is inlined into it. Its Index is the path from the outer struct.
type Member struct {
	Field

	// IsStored is true for a [Keyed] field that gets its key, and for the [Fallback] that gets the unknown keys. Of
	// several fields that compete for one of these, at most one is stored.
	IsStored bool
}

var known sync.Map // reflect.Type to []Member

// Of lists the fields of a struct type in the order of their declaration. An [Inlined] field is followed by the fields
// of its struct. The result does not depend on the methods of t, and is shared, so do not modify it.
func Of(t reflect.Type) []Member {
	if members, isKnown := known.Load(t); isKnown {
		return members.([]Member)
	}

	members := collect(t)
	markStored(members)
	slices.SortFunc(members, func(a, b Member) int { return slices.Compare(a.Index, b.Index) })

	known.Store(t, members)
	return members
}

// collect returns the fields of a struct and of those that it inlines, breadth first.
func collect(root reflect.Type) (members []Member) {
	type inlined struct {
		t     reflect.Type
		index []int
		// isRepeated is true if the type has occurred before. encoding/json then takes its own fields again, but not
		// those of the structs that it inlines.
		isRepeated bool
	}

	queue := []inlined{{t: root}}
	seen := map[reflect.Type]bool{root: true}
	for len(queue) > 0 {
		next := queue[0]
		queue = queue[1:]

		for _, f := range Declared(next.t) {
			f.Index = slices.Concat(next.index, f.Index)
			members = append(members, Member{Field: f})
			if f.Role == Inlined && !next.isRepeated {
				t := f.Target()
				queue = append(queue, inlined{t, f.Index, seen[t]})
				seen[t] = true
			}
		}
	}
	return members
}

// markStored decides between fields that compete. The least nested one wins, and then the one that has its name from a
// tag. After a tie, none is stored.
func markStored(members []Member) {
	type place struct {
		role Role
		key  string
	}

	rivals := make(map[place][]*Member)
	for i := range members {
		if m := &members[i]; m.Role == Keyed || m.Role == Fallback {
			at := place{m.Role, m.Key}
			rivals[at] = append(rivals[at], m)
		}
	}

	for _, group := range rivals {
		slices.SortFunc(group, byPrecedence)
		group[0].IsStored = len(group) == 1 || byPrecedence(group[0], group[1]) < 0
	}
}

func byPrecedence(a, b *Member) int {
	switch {
	case len(a.Index) != len(b.Index):
		return cmp.Compare(len(a.Index), len(b.Index))
	case a.isNamed == b.isNamed:
		return 0
	case a.isNamed:
		return -1
	default:
		return 1
	}
}

// Receiver returns the field of a struct type into which the value of a key is decoded, or nil if the value is skipped.
func Receiver(t reflect.Type, key string) *Member {
	var inOtherCase, fallback *Member
	members := Of(t)
	for i := range members {
		switch m := &members[i]; {
		case !m.IsStored:
		case m.Role == Fallback:
			fallback = m
		case m.Key == key:
			return m
		case m.IsStrict || !strings.EqualFold(m.Key, key):
		case inOtherCase == nil || len(m.Index) < len(inOtherCase.Index):
			inOtherCase = m
		}
	}
	return cmp.Or(inOtherCase, fallback)
}
