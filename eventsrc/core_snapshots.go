package eventsrc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/base/box"
	"github.com/goeventstore/eventstore/internal/base/erasure"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
)

// snapshotAge says which events of a stream are not in a snapshot yet.
type snapshotAge struct {
	events, bytes int
	first         time.Time // of the first event
}

func (a *snapshotAge) add(e *eventstore.Event) {
	if a.events == 0 {
		a.first = e.Created
	}
	a.events++
	a.bytes += len(e.Data) + len(e.Metadata)
}

// snapshotName returns the first part of the names of the snapshots, or "" for a view without snapshots.
func (v *viewCore) snapshotName() string {
	if v.cfg.Snapshots == nil {
		return ""
	}
	return v.stream.category + "_" + v.cfg.Name
}

// due reports whether it is time to store a snapshot.
func (v *viewCore) due(en *entry) bool {
	c, age := &v.cfg, en.age
	return c.Snapshots != nil && en.Expiry == nil && age.events > 0 && age.events >= en.many.size() && (age.events >= c.SnapshotEvery ||
		c.SnapshotBytes > 0 && age.bytes >= c.SnapshotBytes || c.SnapshotAfter > 0 && time.Since(age.first) >= c.SnapshotAfter)
}

// saveSnapshot stores a snapshot of an entry in the cache if it is time. Only one goroutine does it. An error is only
// logged. The entry must be computed only from events that were read.
func (v *viewCore) saveSnapshot(ctx context.Context, key string, en *entry) *entry {
	if !v.due(en) || v.outage.lasts() {
		return en
	}
	saved := en.copy()
	saved.age = snapshotAge{} // also if it cannot be stored, so that not every call tries it
	if !v.cache.Replace(key, en, saved) {
		return en
	}
	limited, cancel := context.WithTimeoutCause(ctx, v.cfg.SnapshotTimeout, errSnapshotTimeout)
	defer cancel()
	s, err := v.snapshotOf(key, saved)
	if err == nil {
		err = v.store(limited, key, kindSnapshot, s, keptSnapshots)
	}
	if err != nil {
		v.outage.note(ctx, limited)
		v.warn(ctx, "store", key, err)
	}
	return saved
}

// store stores a snapshot or an epoch. keep is the argument of SnapshotStorage.Store.
func (v *viewCore) store(ctx context.Context, key, kind string, s Snapshot, keep int) error {
	switch {
	case kind == kindSnapshot:
		if keep > 1 && v.removeOld(ctx, key, false) != nil {
			keep = 1 // the new snapshot must not hide old ones with personal data
		}
		s.Version = v.snapshotVersion
	case v.isPersonal:
		s.Version += notPersonal
	}
	return v.writeSnapshot(ctx, v.names(kind, key)[0], s, keep)
}

// notPersonal ends the version of an epoch that has no personal data, although the events can have some.
const notPersonal = ".clear"

// outage notes that the storage for snapshots did not answer. For some seconds, the view then reads and stores no
// snapshots that it can do without. Otherwise each call would wait for SnapshotTimeout.
type outage struct{ until atomic.Int64 }

const outageTime = 10 * time.Second

func (o *outage) lasts() bool { return time.Now().UnixNano() < o.until.Load() }

// note gets the context of the caller, and the one with SnapshotTimeout.
func (o *outage) note(ctx, limited context.Context) {
	if limited.Err() != nil && ctx.Err() == nil {
		o.until.Store(time.Now().Add(outageTime).UnixNano())
	}
}

var errSnapshotTimeout = errors.New("the snapshot storage did not respond within SnapshotTimeout")

// readSnapshots calls SnapshotStorage.Snapshots, and names SnapshotTimeout in its errors.
func (v *viewCore) readSnapshots(ctx context.Context, name string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		for s, err := range v.cfg.Snapshots.Snapshots(ctx, name) {
			if !yield(s, nameTimeout(ctx, err)) {
				return
			}
		}
	}
}

// writeSnapshot calls SnapshotStorage.Store, and names SnapshotTimeout in its error.
func (v *viewCore) writeSnapshot(ctx context.Context, name string, s Snapshot, keep int) error {
	return nameTimeout(ctx, v.cfg.Snapshots.Store(ctx, name, s, keep))
}

// nameTimeout adds the cause to an error of the snapshot storage if SnapshotTimeout has canceled ctx, because a storage
// may return only ctx.Err(). It is not for reads of events, which the same timeout can cancel.
func nameTimeout(ctx context.Context, err error) error {
	switch {
	case err == nil, !errors.Is(context.Cause(ctx), errSnapshotTimeout), errors.Is(err, errSnapshotTimeout):
		return err
	case err == ctx.Err(): //nolint:errorlint // a wrapped error has details that are worth keeping
		return errSnapshotTimeout
	}
	return fmt.Errorf("%w: %w", errSnapshotTimeout, err)
}

var errPersonal = fmt.Errorf("%w: the value may contain personal data, which could never be erased from an epoch: keep the events, "+
	"or move that data to another stream", eventstore.ErrArgument)

// snapshotOf returns the snapshot of an entry. It returns an error if the entry must not be stored.
func (v *viewCore) snapshotOf(key string, en *entry) (Snapshot, error) {
	if en.Expiry != nil {
		return Snapshot{}, errPersonal
	}
	s := Snapshot{Sequence: en.Last, Event: en.ID, Time: en.time, Version: v.version, Values: make(map[string]SnapshotValue)}
	var failed error
	add := func(key string, state State[any]) {
		value := SnapshotValue{Sequence: state.Sequence, Time: state.Time, Deleted: state.Status == StatusDeleted}
		if state.Status == StatusValue {
			pointer := box.Variable(v.valueType, state.Value).Addr() // so that JSON calls all methods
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

// checkRestored returns an error if a snapshot does not give back exactly the values of an entry.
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

// The kinds of snapshots have names of their own, so that new snapshots do not replace an epoch.
const (
	kindSnapshot = "snapshot"
	kindEpoch    = "epoch"
)

// snapshotNames returns the names of the snapshots of a kind. New ones get the first name.
//
// With "_" in the category or the view, two views can have the same text before the kind. So the length of the category is
// added. The second name is then that of earlier releases, which can have snapshots of other views too.
func snapshotNames(category, view, kind, key string) []string {
	name := category + "_" + view + "_" + kind
	if !strings.Contains(category, "_") && !strings.Contains(view, "_") {
		return []string{name + "-" + key}
	}
	return []string{name + strconv.Itoa(len(category)) + "-" + key, name + "-" + key}
}

func (v *viewCore) names(kind, key string) []string {
	return snapshotNames(v.stream.category, v.cfg.Name, kind, key)
}

// purpose says why snapshots are read.
type purpose int

const (
	toSaveTime      purpose = iota // exact snapshots. The view waits for the storage for SnapshotTimeout at most
	toShow                         // also epochs
	toReplaceEvents                // at last also snapshots that may differ from the events, because these are gone
)

// stored returns the snapshots that end at the event until or before it, the newest of each kind first. The error of one that
// cannot be used is followed by the next ones.
func (v *viewCore) stored(ctx context.Context, key string, until int64, why purpose) iter.Seq2[*entry, error] {
	return func(yield func(*entry, error) bool) {
		if v.cfg.Snapshots == nil {
			return
		}
		limit := time.Duration(0)
		if why == toSaveTime {
			limit = v.cfg.SnapshotTimeout
		}
		var doubtful []Snapshot
		hasChanged := false // a snapshot shows that the registry was another one, which the older ones cannot
		for s, err := range v.ofKind(ctx, limit, kindSnapshot, key) {
			isOld := s.Version == v.oldVersion && !v.isPersonal
			isOther := s.Version != v.snapshotVersion && strings.HasPrefix(s.Version, v.oldVersion+".")
			isFormer := strings.HasPrefix(s.Version, v.formerVersion+strings.TrimPrefix(v.oldVersion, v.version)+".")
			isDoubtful := isOld || isOther || isFormer
			hasChanged = hasChanged || isOther
			switch {
			case err != nil:
				if !yield(nil, err) {
					return
				}
			case s.Sequence > until:
			case s.Version == v.snapshotVersion, isOld && !hasChanged && v.wasExact(s):
				if !yield(v.restore(key, s)) {
					return
				}
			case why == toReplaceEvents && isDoubtful:
				doubtful = append(doubtful, s)
			}
		}
		if why == toSaveTime || !v.yieldEpochs(ctx, key, until, why, yield) {
			return
		}
		for _, s := range doubtful {
			if !yield(v.restore(key, s)) {
				return
			}
		}
	}
}

// yieldEpochs is the part of stored for epochs. It returns false if yield does.
func (v *viewCore) yieldEpochs(ctx context.Context, key string, until int64, why purpose, yield func(*entry, error) bool) bool {
	for s, err := range v.ofKind(ctx, 0, kindEpoch, key) {
		isPersonal := v.isPersonal && !strings.HasSuffix(s.Version, notPersonal) // an earlier release has stored it
		if err == nil && (s.Sequence > until || isPersonal && why != toReplaceEvents) {
			continue
		}
		var en *entry
		if err == nil {
			en, err = v.restore(key, s)
		}
		if err == nil && isPersonal {
			en.Expiry = new(erasure.Expiry) // the data stay in this epoch, but are not stored again
		}
		if !yield(en, err) {
			return false
		}
	}
	return true
}

// wasExact reports whether a snapshot of an earlier release is sure to have the values from which it was made.
func (v *viewCore) wasExact(s Snapshot) bool {
	for key, saved := range s.Values {
		if strings.ContainsRune(key, utf8.RuneError) || !jsonshape.WasExact(v.valueType, saved.Value) {
			return false
		}
	}
	return true
}

// ofKind returns the snapshots of a kind that belong to the view, under all their names. See limited for limit.
func (v *viewCore) ofKind(ctx context.Context, limit time.Duration, kind, key string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		for i, name := range v.names(kind, key) {
			for s, err := range v.limited(ctx, limit, name) {
				isOwn := s.Event != uuid.Nil
				if err == nil && isOwn && i > 0 {
					isOwn, err = v.stream.hasEventOf(ctx, key, s)
				}
				if (isOwn || err != nil) && !yield(s, err) {
					return
				}
			}
		}
	}
}

// limited returns the snapshots of a name. Each time that it waits for the storage, it waits for limit at most. 0: no limit.
func (v *viewCore) limited(ctx context.Context, limit time.Duration, name string) iter.Seq2[Snapshot, error] {
	if _, isMemory := v.cfg.Snapshots.(*memorySnapshots); limit == 0 || isMemory {
		return v.readSnapshots(ctx, name)
	}
	return func(yield func(Snapshot, error) bool) {
		limited, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		timer := time.AfterFunc(limit, func() { cancel(errSnapshotTimeout) })
		defer timer.Stop()
		for s, err := range v.readSnapshots(limited, name) {
			timer.Stop()
			if err != nil {
				v.outage.note(ctx, limited)
			}
			if !yield(s, err) {
				return
			}
			timer.Reset(limit)
		}
	}
}

// restore returns the entry of a snapshot, or of an epoch that may have another version.
func (v *viewCore) restore(key string, s Snapshot) (*entry, error) {
	en := v.noEvents(key)
	en.Last, en.ID, en.time = s.Sequence, s.Event, s.Time
	if s.Sequence < 0 {
		return nil, fmt.Errorf("%w: the snapshot has the invalid sequence %d", eventstore.ErrArgument, s.Sequence)
	}
	if v.cfg.Keys == nil { // EvolveState gets them also if there is no value
		en.one.Sequence, en.one.Time = s.Sequence, s.Time
	}
	for key, saved := range s.Values {
		state := State[any]{Status: StatusDeleted, Sequence: saved.Sequence, Time: saved.Time}
		if !saved.Deleted {
			value, err := v.decodeValue(s.Version, saved.Value)
			if err != nil {
				return nil, err
			}
			state = state.With(value)
		}
		if v.cfg.Keys == nil {
			en.one = state
		} else {
			en.many.set(key, state)
		}
	}
	return en, nil
}

func (v *viewCore) decodeValue(version string, data json.RawMessage) (value any, err error) {
	if strings.HasPrefix(version+".", v.version+".") || strings.HasPrefix(version+".", v.formerVersion+".") {
		pointer := reflect.New(v.valueType)
		err = v.decode(data, pointer.Interface())
		return pointer.Elem().Interface(), err
	}
	number, _, _ := strings.Cut(version, ".")
	old, err := strconv.Atoi(number)
	if err != nil {
		return value, fmt.Errorf("%w: the epoch has the invalid version %q", eventstore.ErrArgument, version)
	}
	if v.cfg.ConvertEpoch == nil {
		return value, fmt.Errorf("%w: it has version %s, but the view has %s: set ConvertEpoch", errEpochVersion, version, v.version)
	}
	return v.cfg.ConvertEpoch(old, data)
}

// errEpochVersion says that the view has changed since an epoch was stored. This matters only if events before the epoch
// were deleted.
var errEpochVersion = errors.New("the epoch was stored before the view was changed")
