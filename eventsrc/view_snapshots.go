package eventsrc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/jsonshape"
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
func (v *View[E, A]) snapshotName() string {
	if v.cfg.Snapshots == nil {
		return ""
	}
	return v.stream.category + "_" + v.cfg.Name
}

// due reports whether it is time to store a snapshot.
func (v *View[E, A]) due(en *entry[A]) bool {
	c, age := &v.cfg, en.age
	return c.Snapshots != nil && age.events > 0 && age.events >= en.many.size() && (age.events >= c.SnapshotEvery ||
		c.SnapshotBytes > 0 && age.bytes >= c.SnapshotBytes || c.SnapshotAfter > 0 && time.Since(age.first) >= c.SnapshotAfter)
}

// saveSnapshot stores a snapshot of an entry in the cache if it is time. Only one goroutine does it. An error is only
// logged. The entry must be computed only from events that were read.
func (v *View[E, A]) saveSnapshot(ctx context.Context, key string, en *entry[A]) *entry[A] {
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
	if err := v.store(limited, key, kindSnapshot, saved, keptSnapshots); err != nil {
		v.outage.note(ctx, limited)
		v.warn(ctx, "store", key, err)
	}
	return saved
}

// store stores a snapshot or an epoch. keep is the argument of SnapshotStorage.Store.
func (v *View[E, A]) store(ctx context.Context, key, kind string, en *entry[A], keep int) error {
	s, err := v.snapshotOf(en)
	if err != nil {
		return err
	}
	if kind == kindSnapshot {
		s.Version = v.snapshotVersion
	}
	return v.cfg.Snapshots.Store(ctx, snapshotName(v.snapshotName(), kind, key), s, keep)
}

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

var errSnapshotTimeout = errors.New("the storage for snapshots did not answer within SnapshotTimeout")

func (v *View[E, A]) snapshotOf(en *entry[A]) (Snapshot, error) {
	s := Snapshot{Sequence: en.Last, Event: en.ID, Time: en.time, Version: v.version, Values: make(map[string]SnapshotValue)}
	var failed error
	add := func(key string, state State[A]) {
		value := SnapshotValue{Sequence: state.Sequence, Time: state.Time, Deleted: state.Status == StatusDeleted}
		if state.Status == StatusValue {
			data, err := json.Marshal(&state.Value) // a pointer, so that JSON calls all methods
			if err != nil {
				failed = fmt.Errorf("encode the value: %w", err)
			}
			value.Value = data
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
	return s, failed
}

// checkRestored returns an error if a snapshot does not give back the same values.
func (v *View[E, A]) checkRestored(key string, en *entry[A]) error {
	s, err := v.snapshotOf(en)
	if err != nil {
		return err
	}
	restored, err := v.restore(key, s)
	if err != nil {
		return fmt.Errorf("the value cannot be read back: %w", err)
	}
	same := jsonshape.Same(en.one.Value, restored.one.Value)
	en.many.all(func(key string, state State[A]) {
		same = same && jsonshape.Same(state.Value, restored.many.get(key).Value)
	})
	if !same {
		return fmt.Errorf("%w: JSON does not store the whole value of the type %T: correct its methods", eventstore.ErrArgument, en.one.Value)
	}
	return nil
}

// The kinds of snapshots have names of their own, so that new snapshots do not replace an epoch.
const (
	kindSnapshot = "snapshot"
	kindEpoch    = "epoch"
)

// snapshotName returns the name of the snapshots of a kind. view is the result of View.snapshotName.
func snapshotName(view, kind, key string) string { return view + "_" + kind + "-" + key }

// stored returns the snapshots that end at the event until or before it, the newest first. With epochs, these follow. The
// error of one that cannot be used is followed by the next ones.
//
// Without epochs, the snapshots only save time. So the view waits for the storage for SnapshotTimeout at most.
func (v *View[E, A]) stored(ctx context.Context, key string, until int64, epochs bool) iter.Seq2[*entry[A], error] {
	kinds, limit := []string{kindSnapshot}, v.cfg.SnapshotTimeout
	if epochs {
		kinds, limit = []string{kindSnapshot, kindEpoch}, 0
	}
	return func(yield func(*entry[A], error) bool) {
		if v.cfg.Snapshots == nil {
			return
		}
		for _, kind := range kinds {
			for s, err := range v.limited(ctx, limit, snapshotName(v.snapshotName(), kind, key)) {
				if err == nil && (s.Sequence > until || s.Event == uuid.Nil || kind == kindSnapshot && s.Version != v.snapshotVersion) {
					continue
				}
				var en *entry[A]
				if err == nil {
					en, err = v.restore(key, s)
				}
				if !yield(en, err) {
					return
				}
			}
		}
	}
}

// limited returns the snapshots of a name. Each time that it waits for the storage, it waits for limit at most. 0: no limit.
func (v *View[E, A]) limited(ctx context.Context, limit time.Duration, name string) iter.Seq2[Snapshot, error] {
	if _, isMemory := v.cfg.Snapshots.(*memorySnapshots); limit == 0 || isMemory {
		return v.cfg.Snapshots.Snapshots(ctx, name)
	}
	return func(yield func(Snapshot, error) bool) {
		limited, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		timer := time.AfterFunc(limit, func() { cancel(errSnapshotTimeout) })
		defer timer.Stop()
		for s, err := range v.cfg.Snapshots.Snapshots(limited, name) {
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
func (v *View[E, A]) restore(key string, s Snapshot) (*entry[A], error) {
	en := v.noEvents(key)
	en.Last, en.ID, en.time = s.Sequence, s.Event, s.Time
	if s.Sequence < 0 {
		return nil, fmt.Errorf("%w: the snapshot has the sequence %d", eventstore.ErrArgument, s.Sequence)
	}
	for key, saved := range s.Values {
		state := State[A]{Status: StatusDeleted, Sequence: saved.Sequence, Time: saved.Time}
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

func (v *View[E, A]) decodeValue(version string, data json.RawMessage) (value A, err error) {
	if version == v.version || version == v.snapshotVersion {
		return v.decode(data)
	}
	number, _, _ := strings.Cut(version, ".")
	old, err := strconv.Atoi(number)
	if err != nil {
		return value, fmt.Errorf("%w: the epoch has the version %q", eventstore.ErrArgument, version)
	}
	if v.cfg.ConvertEpoch == nil {
		return value, fmt.Errorf("%w: it has the version %s, and the view has %s: set ConvertEpoch", errEpochVersion, version, v.version)
	}
	return v.cfg.ConvertEpoch(old, data)
}

// errEpochVersion says that the view has changed since an epoch was stored. This matters only if events before the epoch
// were deleted.
var errEpochVersion = errors.New("the epoch was stored before the view was changed")
