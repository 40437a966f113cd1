//go:build !go1.28

package guard

import (
	"reflect"
	_ "unsafe" // for go:linkname
)

// runtimeClone is what maps.Clone calls. It copies a map's tables without hashing a key, which package reflect cannot.
// Go does not promise this name, so raise the build constraint only for a release that still has it.
//
//go:linkname runtimeClone maps.clone
func runtimeClone(m any) any

func cloneMap(m reflect.Value) (_ reflect.Value, ok bool) {
	return reflect.ValueOf(runtimeClone(m.Interface())), true
}
