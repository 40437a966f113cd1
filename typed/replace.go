package typed

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/jsonmember"
)

// Replace returns a copy of the registry that reads value in place of one stored event, which a faulty producer has
// written and which cannot be decoded. The event keeps its ID and its metadata. Call it on each registry that reads the
// stream, for aggregates, listeners and workers alike. One that you forget still fails with a [*DecodeError].
//
// Leave the personal fields of value zero, because nothing could erase them in your code. They are taken from the
// stored event if it has them encrypted, and are erased with their key. Otherwise they stay zero, so append an event
// that has their values. Replace panics if one is set, or if value cannot be encoded.
//
// It changes [Registry.Checksum], so views rebuild their snapshots. Read models that have handled the event do not
// notice, so to change such an event, append one that corrects it.
func (r *Registry[E]) Replace(stream string, id uuid.UUID, value E) *Registry[E] {
	with, err := r.newReplacement(value)
	if err != nil {
		panic(fmt.Sprintf("typed: replace event %v of %q: %v", id, stream, err))
	}

	changed := *r
	changed.replaced = make(map[storedEvent]replacement, len(r.replaced)+1)
	maps.Copy(changed.replaced, r.replaced)
	changed.replaced[storedEvent{stream, id}] = with
	return &changed
}

// storedEvent identifies an event. Events of different streams can have the same ID.
type storedEvent struct {
	stream string
	id     uuid.UUID
}

// replacement is the name of an event type, and the data of a value without personal data.
type replacement struct{ name, data string }

func (r *Registry[E]) newReplacement(value any) (replacement, error) {
	t := r.byType[reflect.TypeOf(value)]
	if t == nil {
		return replacement{}, r.notRegistered(value)
	}
	if field := t.personalFieldIn(value); field != "" {
		return replacement{}, fmt.Errorf("the personal field %s could never be erased: leave it zero", field)
	}

	data, err := t.encode(value)
	return replacement{t.name, string(data)}, err
}

// personalFieldIn returns the name of a personal field that is set in value, or "".
func (t *Type) personalFieldIn(value any) string {
	v := reflect.Indirect(reflect.ValueOf(value))
	for _, f := range t.personal {
		if !v.IsValid() {
			break
		}
		if field, err := v.FieldByIndexErr(f.index); err == nil && !field.IsZero() {
			return f.name
		}
	}
	return exposedField(value, t.personal, t.isJSON)
}

// withReplacement returns the event that is read in place of e, which is usually e.
func (r *Registry[E]) withReplacement(e *eventstore.Event) *eventstore.Event {
	with, isReplaced := r.replaced[storedEvent{e.Stream, e.ID}]
	if !isReplaced {
		return e
	}

	t := r.byName[with.name]
	replaced := *e
	replaced.Type = t.name
	replaced.JSON = t.isJSON
	replaced.Data = t.withSecretsOf(e.Data, []byte(with.data))
	return &replaced
}

// withSecretsOf returns data with the encrypted values that stored has for the personal fields of the type.
func (t *Type) withSecretsOf(stored, data []byte) []byte {
	if len(t.personal) == 0 {
		return data
	}

	into, isObject := jsonmember.Parse(data)
	if !isObject {
		return data
	}

	from, _ := jsonmember.Parse(stored)
	for _, f := range t.personal {
		if key, isFound := t.storedKeyOf(f, from); isFound {
			into.Delete(f.key)
			into.Set(key, from.Get(key)) // the value can be decrypted only under the key with which it was stored
		}
	}
	return into.JSON()
}

// storedKeyOf returns the key under which a stored event has the encrypted value of a field. It can have another case
// than the field's key.
func (t *Type) storedKeyOf(f personalField, stored jsonmember.Object) (key string, isFound bool) {
	if _, isSealed := secretIn(stored.Get(f.key)); isSealed {
		return f.key, true
	}

	for _, m := range stored {
		receiver := receiverOf(t.goType, m.Key)
		if _, isSealed := secretIn(m.Value); isSealed && receiver != nil && slices.Equal(receiver.Index, f.index) {
			return m.Key, true
		}
	}
	return "", false
}
