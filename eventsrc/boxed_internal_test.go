package eventsrc

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheCoreGetsEachFieldOfTheConfig(t *testing.T) {
	fields := reflect.TypeFor[ViewConfig[string, int]]()
	for i := range fields.NumField() {
		var config ViewConfig[string, int]
		field := reflect.ValueOf(&config).Elem().Field(i)
		switch field.Kind() {
		case reflect.Func:
			field.Set(reflect.MakeFunc(field.Type(), nil))
		case reflect.Pointer:
			field.Set(reflect.New(field.Type().Elem()))
		case reflect.Interface:
			field.Set(reflect.ValueOf(struct{ SnapshotStorage }{}))
		case reflect.String:
			field.SetString("set")
		case reflect.Bool:
			field.SetBool(true)
		default:
			field.SetInt(1)
		}
		require.False(t, reflect.ValueOf(boxedConfig(config)).Field(i).IsZero(), "boxedConfig drops %s", fields.Field(i).Name)
	}
}
