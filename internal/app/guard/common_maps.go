package guard

import (
	"maps"
	"reflect"

	"github.com/google/uuid"
)

// commonMaps has maps.Clone for frequent types of keys and values. It copies a map without hashing its keys, which is
// several times as fast as reflection, but it needs the types at compile time.
var commonMaps = func() mapCloners {
	all := make(mapCloners)
	addMapsWithKey[string](all)
	addMapsWithKey[int](all)
	addMapsWithKey[int64](all)
	addMapsWithKey[uuid.UUID](all)
	return all
}()

type mapCloners map[[2]reflect.Type]func(reflect.Value) reflect.Value

func addMapsWithKey[K comparable](all mapCloners) {
	addMap[K, struct{}](all)
	addMap[K, bool](all)
	addMap[K, int](all)
	addMap[K, int64](all)
	addMap[K, float64](all)
	addMap[K, string](all)
}

func addMap[K comparable, V any](all mapCloners) {
	all[[2]reflect.Type{reflect.TypeFor[K](), reflect.TypeFor[V]()}] = func(m reflect.Value) reflect.Value {
		return reflect.ValueOf(maps.Clone(m.Convert(reflect.TypeFor[map[K]V]()).Interface().(map[K]V)))
	}
}

// cloneCommonMap returns a copy of a map, or false if its type is not in commonMaps.
func cloneCommonMap(m reflect.Value) (reflect.Value, bool) {
	clone, ok := commonMaps[[2]reflect.Type{m.Type().Key(), m.Type().Elem()}]
	if !ok {
		return m, false
	}
	return clone(m), true
}
