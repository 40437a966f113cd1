package typed

import (
	"log/slog"
	"reflect"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

var zeroUUID = uuid.Nil.String()

// logZeroIDs logs an error if an event has personal data but the person's ID was left unset, such as a zero UUID. The
// data is then encrypted with the zero ID's key, so erasing the real person leaves it readable.
func (t *Type) logZeroIDs(keys encrypter, v any, all jsonmember.Object) {
	event := indirect(reflect.ValueOf(v))
	if !event.IsValid() {
		return
	}

	for _, f := range t.personal {
		id := fieldOf(event, f.personIndex)
		isAffected := isZeroID(id, all.Get(f.person)) && hasData(fieldOf(event, f.index))
		// Only log, once per field: an application may use the zero ID on purpose, such as for anonymous users.
		if isAffected && !f.hasLoggedZeroID.Swap(true) {
			keys.logger().Error("an event has personal data, but the ID of the person is zero",
				slog.String("type", t.name), slog.String("field", f.name),
				slog.String("advice", "set the ID, because erasing the person leaves this data readable"))
		}
	}
}

// isZeroID reports whether a person's ID is an array or struct, such as a UUID, that was left unset.
func isZeroID(id reflect.Value, encoded []byte) bool {
	if id.Kind() != reflect.Array && id.Kind() != reflect.Struct {
		return false // 0 can be a real numeric ID, and an empty string was already rejected
	}

	person := personIn(encoded)
	if id.IsZero() {
		// Treat a zero value as unset. The exception is a type that encodes as the number 0, which can be a real ID.
		return person != "" && person != "0"
	}
	return person == zeroUUID // a non-zero struct can still hold the zero UUID: uuid.NullUUID{Valid: true}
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
