package typed

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/base/jsonfields"
	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

// A map or a jsontext.Value with the option embed holds the keys of an event that no field has. Its content is stored
// in plaintext, so this file keeps personal data out of it.

// keepsUnknownKeys reports whether an event type has a field for unknown keys.
func keepsUnknownKeys(t reflect.Type) bool {
	isFallback := func(m jsonfields.Member) bool { return m.IsStored && m.Role == jsonfields.Fallback }
	return isStruct(t) && slices.ContainsFunc(jsonfields.Of(elementOf(t)), isFallback)
}

// isKeptAsUnknown reports whether the value of a key would be decoded into the field for unknown keys. t may be nil.
func isKeptAsUnknown(t reflect.Type, key string) bool {
	receiver := receiverOf(t, key)
	return receiver != nil && receiver.Role == jsonfields.Fallback
}

// receiverOf returns the field of an event into which the value of a key is decoded, or nil. t may be nil.
func receiverOf(t reflect.Type, key string) *jsonfields.Member {
	if t == nil || !isStruct(t) {
		return nil
	}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return jsonfields.Receiver(t, key)
}

// personalKeysOf returns the keys of the personal fields in all formats of an event.
func personalKeysOf(formats map[string]reflect.Type) (keys []string) {
	for _, format := range formats {
		tagged, _ := splitByTag(format)
		for _, f := range tagged {
			keys = append(keys, keyOf(f))
		}
	}
	return keys
}

// checkUnknownKeys returns an error if an event has the key of a personal field among its unknown keys, as when an
// upcaster has moved the field there.
func (t *Type) checkUnknownKeys(all jsonmember.Object) error {
	for _, personalKey := range t.personalKeys {
		for _, m := range all {
			if !strings.EqualFold(m.Key, personalKey) {
				continue
			}
			if receiver := receiverOf(t.goType, m.Key); receiver.Key != m.Key {
				return fmt.Errorf("the key %q is tagged personal in a format of the event, but would be stored in plaintext "+
					"from the field with the option embed: remove it there, and use a tagged field", m.Key)
			}
		}
	}
	return nil
}
