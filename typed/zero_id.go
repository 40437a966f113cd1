package typed

import (
	"encoding/json"
	"log/slog"
	"reflect"

	"github.com/google/uuid"
)

var zeroUUID = uuid.Nil.String()

// logZeroIDs logs an error, once for each field, if personal data belongs to a person whose ID was never set. An unset
// ID such as a zero UUID is not empty in JSON, so all such events share one encryption key. They are still accepted,
// because an application may store guests that way.
func (t *Type) logZeroIDs(keys encrypter, v any, all map[string]json.RawMessage) {
	event := indirect(reflect.ValueOf(v))
	if !event.IsValid() {
		return
	}

	for _, f := range t.personal {
		id := fieldOf(event, f.personIndex)
		isAffected := isZeroID(id, all[f.person]) && hasData(fieldOf(event, f.index))
		if isAffected && !f.hasLoggedZeroID.Swap(true) {
			keys.logger().Error("an event has personal data, but the ID of the person is zero",
				slog.String("type", t.name), slog.String("field", f.name),
				slog.String("advice", "set the ID, because erasing the person leaves this data readable"))
		}
	}
}

// isZeroID reports whether a person's ID is an unset UUID or a similar array or struct. A non-empty string was set on
// purpose, and the number 0 can be a real ID, even inside a struct.
func isZeroID(id reflect.Value, encoded json.RawMessage) bool {
	if id.Kind() != reflect.Array && id.Kind() != reflect.Struct {
		return false
	}

	person := personIn(encoded)
	if id.IsZero() {
		return person != "" && person != "0"
	}
	return person == zeroUUID // as in a uuid.NullUUID that is marked valid
}

func hasData(value reflect.Value) bool {
	if value.Kind() == reflect.Slice || value.Kind() == reflect.Map {
		return value.Len() > 0
	}
	return value.IsValid() && !value.IsZero()
}

// fieldOf returns the value that a field holds or points to, or the zero reflect.Value if it meets a nil pointer.
func fieldOf(event reflect.Value, index []int) reflect.Value {
	field, err := event.FieldByIndexErr(index)
	if err != nil {
		return reflect.Value{}
	}
	return indirect(field)
}

// indirect follows all pointers and interfaces.
func indirect(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	return v
}
