package eventsrc

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/box"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

var errPersonal = fmt.Errorf("%w: the value may contain personal data, which could never be erased from an epoch: keep the events, "+
	"or move that data to another stream", eventstore.ErrArgument)

// snapshotOf encodes an entry as a snapshot. It fails if the entry may contain personal data, or would not survive a
// JSON round trip.
func (v *viewCore) snapshotOf(key string, en *entry) (Snapshot, error) {
	if en.Expiry != nil {
		return Snapshot{}, errPersonal
	}

	s := Snapshot{Sequence: en.Last, Event: en.ID, Time: en.time, Version: v.labels.value, Values: make(map[string]SnapshotValue)}
	var failed error
	add := func(key string, state State[any]) {
		value := SnapshotValue{Sequence: state.Sequence, Time: state.Time, Deleted: state.Status == StatusDeleted}
		if state.Status == StatusValue {
			pointer := box.Variable(v.valueType, state.Value).Addr() // MarshalJSON may have a pointer receiver
			data, err := json.Marshal(pointer.Interface())
			if err != nil {
				failed = fmt.Errorf("encode the value: %w", err)
			}
			value.Value = data
		}
		if !utf8.ValidString(key) {
			failed = fmt.Errorf("%w: JSON cannot store the view key %q: use valid UTF-8", eventstore.ErrArgument, key)
		}
		if state.Status != StatusNone {
			s.Values[key] = value
		}
	}

	if v.cfg.Keys == nil {
		add("", en.one)
	} else {
		en.many.all(add)
	}
	if failed != nil {
		return s, failed
	}

	return s, v.checkRestored(key, en, s)
}

// checkRestored returns an error unless decoding the snapshot reproduces exactly the values of the entry.
func (v *viewCore) checkRestored(key string, en *entry, s Snapshot) error {
	restored, err := v.restore(key, s)
	if err != nil {
		return fmt.Errorf("the value cannot be read back: %w", err)
	}

	err = jsonshape.Exact(v.valueType, en.one.Value, restored.one.Value)
	en.many.all(func(key string, state State[any]) {
		if err == nil {
			err = jsonshape.Exact(v.valueType, state.Value, restored.many.get(key).Value)
		}
	})
	if err != nil {
		return fmt.Errorf("%w: %w", eventstore.ErrArgument, err)
	}
	return nil
}

// wasExact reports whether we can be sure that a snapshot lost nothing when it was encoded as JSON. Earlier releases
// did not check that before saving, so their snapshots may differ from the real state.
func (v *viewCore) wasExact(s Snapshot) bool {
	for key, saved := range s.Values {
		if strings.ContainsRune(key, utf8.RuneError) || !jsonshape.WasExact(v.valueType, saved.Value) {
			return false
		}
	}
	return true
}

// restore decodes a snapshot into the state that it holds.
func (v *viewCore) restore(key string, s Snapshot) (*entry, error) {
	en := v.emptyEntry(key)
	en.Last = s.Sequence
	en.ID = s.Event
	en.time = s.Time
	if s.Sequence < 0 {
		return nil, fmt.Errorf("%w: the snapshot has the invalid sequence %d", eventstore.ErrArgument, s.Sequence)
	}

	// Restore the number and time of the last event, which the application can read even from a state without a value.
	// The loop below would miss such a state, because it is not in s.Values.
	if v.cfg.Keys == nil { // the stream has a single state, not one per key
		en.one.Sequence = s.Sequence
		en.one.Time = s.Time
	}

	for key, saved := range s.Values {
		state := State[any]{Status: StatusDeleted, Sequence: saved.Sequence, Time: saved.Time}
		if !saved.Deleted {
			decode := func() (any, error) { return v.decodeValue(s.Version, saved.Value) }
			value, err := decode()
			if err != nil {
				return nil, err
			}

			state = state.With(value)
			if state.notes, err = v.guard.Restored(decode); err != nil {
				return nil, err
			}
		}
		if v.cfg.Keys == nil {
			en.one = state
		} else {
			en.many.set(key, state)
		}
	}
	return en, nil
}

// decodeValue decodes a value from a snapshot.
func (v *viewCore) decodeValue(version string, data json.RawMessage) (value any, err error) {
	if v.labels.hasValue(version) {
		pointer := reflect.New(v.valueType)
		err = json.Unmarshal(data, pointer.Interface())
		return pointer.Elem().Interface(), err
	}

	// The value was saved in another format, so have the application convert it.
	number, _, _ := strings.Cut(version, ".")
	old, err := strconv.Atoi(number)
	if err != nil {
		return value, fmt.Errorf("%w: the epoch has the invalid version %q", eventstore.ErrArgument, version)
	}
	if v.cfg.ConvertEpoch == nil {
		return value, fmt.Errorf("%w: it has version %s, but the view has %s: set ConvertEpoch", engine.ErrOtherVersion, version, v.labels.value)
	}
	return v.cfg.ConvertEpoch(old, data)
}
