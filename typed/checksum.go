package typed

import (
	"fmt"
	"hash/fnv"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// Checksum returns a short text that changes with the names of the event types, their Go types, and the exported fields and
// tags of these. It also changes with Skip, Keep and Personal. Store it with a value that was computed from events, to notice
// that the same events would now give another value. It does not cover the code of methods, nor the arguments of Formerly.
func (r *Registry[E]) Checksum() string {
	sum := fnv.New64a()
	_, _ = fmt.Fprintln(sum, r.other, r.keys != nil)
	for _, name := range r.Names() {
		t := r.byName[name]
		_, _ = fmt.Fprintln(sum, name, t.name, t.isJSON, t.goType, jsonshape.Describe(t.goType))
	}
	return fmt.Sprintf("%016x", sum.Sum64())
}

// IsPersonal reports whether events can have personal data: the registry has keys, or a type with the tag personal.
func (r *Registry[E]) IsPersonal() bool {
	for t := range r.byType {
		if strings.Contains(jsonshape.Describe(t), personalTag+`:"`) {
			return true
		}
	}
	return r.keys != nil
}
