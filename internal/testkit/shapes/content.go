package shapes

import (
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"time"
)

// Content returns the strings, numbers and other simple parts of a value by their paths, without those that are zero or
// have the tag json:"-". It is the same for values that differ only in nil or empty, in the zones of times, or in the Go
// types inside of interfaces.
func Content(v any) map[string]string {
	content := make(map[string]string)
	addContent(content, "", reflect.ValueOf(v))
	return content
}

func addContent(content map[string]string, path string, from reflect.Value) {
	if !from.IsValid() || from.IsZero() {
		return
	}
	v := reflect.New(from.Type()).Elem()
	v.Set(from)
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		content[path] = p.UTC().String()
		return
	case *big.Int, *netip.Addr:
		if text := fmt.Sprint(p); text != "0" {
			content[path] = text
		}
		return
	case *json.RawMessage:
		if string(*p) != "null" {
			content[path] = string(*p)
		}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.Tag.Get("json") != "-" {
				addContent(content, path+"."+f.Name, field(v, i))
			}
		}
	case reflect.Map:
		for entries := v.MapRange(); entries.Next(); {
			addContent(content, fmt.Sprint(path, ".", entries.Key()), entries.Value())
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			addContent(content, fmt.Sprint(path, ".", i), v.Index(i))
		}
	case reflect.Pointer, reflect.Interface:
		addContent(content, path, v.Elem())
	default:
		content[path] = fmt.Sprint(v)
	}
}
