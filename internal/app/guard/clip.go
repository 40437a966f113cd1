package guard

import (
	"reflect"

	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// clipped returns a value whose slices have no spare capacity, so that append copies them. Otherwise two callers that
// start from the same state would write to the same array element. Slices behind a pointer, a map or another slice are
// in shared memory, so they stay as they are.
func clipped(value any) any {
	clip(reflect.ValueOf(&value).Elem())
	return value
}

func clip(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Slice:
		v.SetCap(v.Len())
	case kind == reflect.Struct:
		for _, i := range shapeOf(v.Type()).fields {
			clip(jsonshape.Field(v, i))
		}
	case kind == reflect.Array && len(planOf(v.Type()).refs) > 0:
		for i := range v.Len() {
			clip(v.Index(i))
		}
	case kind == reflect.Interface && mayHaveSlice(v):
		content := reflect.New(v.Elem().Type()).Elem()
		content.Set(v.Elem())
		clip(content)
		v.Set(content)
	}
}

// mayHaveSlice reports whether the value in an interface may directly contain a slice. A comparable value cannot.
func mayHaveSlice(v reflect.Value) bool { return !v.IsNil() && !v.Elem().Comparable() }
