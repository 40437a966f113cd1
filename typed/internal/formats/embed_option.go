package formats

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
)

// A field with the option embed has the lines of a nested value, although its content is in the object of its parent.
// This file finds the changes that these lines hide.

// fieldLines has the lines of the fields of one JSON object, by their index paths.
type fieldLines map[string]line

func (lines fieldLines) set(index []int, l line) { lines[fmt.Sprint(index)] = l }

// find returns the line of a field. A field of a recursive or unchecked struct has the line of that struct.
func (lines fieldLines) find(index []int) (l line, exists bool) {
	for n := len(index); n > 0 && !exists; n-- {
		l, exists = lines[fmt.Sprint(index[:n])]
	}
	return l, exists
}

// rival is one of several fields of a JSON object that have the same key in any case, or that hold its unknown keys.
type rival struct {
	line
	isStored bool
}

// rivalsIn returns the groups of rivals among the fields of a struct.
func (lines fieldLines) rivalsIn(t reflect.Type) (groups [][]rival) {
	byKey := make(map[string][]rival) // the key of a fallback is empty
	for _, m := range jsonfields.Of(t) {
		hasValue := m.Role == jsonfields.Keyed || m.Role == jsonfields.Fallback
		if l, exists := lines.find(m.Index); exists && hasValue {
			key := lowerCase(m.Key)
			byKey[key] = append(byKey[key], rival{l, m.IsStored})
		}
	}

	for _, group := range byKey {
		if len(group) > 1 {
			groups = append(groups, group)
		}
	}
	return groups
}

// hiddenLines returns the lines of the file whose stored values a new field may take away.
func hiddenLines(groups [][]rival, isInFile map[line]bool) (hidden []line) {
	for _, group := range groups {
		for _, old := range group {
			hides := func(other rival) bool {
				isHarmless := old.isStored && !other.isStored
				isNumbered := other.path == old.path // then a new field changes the old line anyway
				return !isInFile[other.line] && !isHarmless && !isNumbered
			}
			if isInFile[old.line] && slices.ContainsFunc(group, hides) {
				hidden = append(hidden, old.line)
			}
		}
	}
	return sorted(hidden)
}

// ignoredEmbed has the two lines of a field that is stored under a key in spite of its option embed, such as one with
// the tag json:"contact,embed".
//
// The first line is the same as if the option had its effect. So if a file has only that line, either the field has
// just moved to its key, or the file is from a release that did not write the second line. Only the user can tell.
type ignoredEmbed struct{ field, key line }

// unconfirmedLines returns the lines with a key that the file lacks, although it has the other line of their field.
func unconfirmedLines(fields []ignoredEmbed, isInFile map[line]bool) (missing []line) {
	for _, f := range fields {
		if isInFile[f.field] && !isInFile[f.key] {
			missing = append(missing, f.key)
		}
	}
	return sorted(missing)
}
