//go:build go1.28

package guard

import "reflect"

func cloneMap(reflect.Value) (_ reflect.Value, ok bool) { return reflect.Value{}, false }
