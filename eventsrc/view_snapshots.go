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

// snapshotAge tracks the count, size and age of the events since the last snapshot, to decide when the next is due.
type snapshotAge struct {
	events, bytes int
	first         time.Time // is when the first event after the last snapshot was stored
}

func (a *snapshotAge) add(e *eventstore.Event) {
	if a.events == 0 {
		a.first = e.Created
	}
	a.events++
	a.bytes += len(e.Data) + len(e.Metadata)
}

// snapshotName returns the prefix of the names under which the view stores snapshots, or "" if it stores none.
func (v *viewCore) snapshotName() string {
	if v.cfg.Snapshots == nil {
		return ""
	}
	return v.stream.category + "_" + v.cfg.Name
}

// isSnapshotDue reports whether it is time to store a snapshot.
func (v *viewCore) isSnapshotDue(en *entry) bool {
	c, age := &v.cfg, en.age
	canStore := c.Snapshots != nil && en.Expiry == nil
	isWorthStoring := age.events > 0 && age.events >= en.many.size()
	if !canStore || !isWorthStoring {
		return false
	}

	isLarge := c.SnapshotBytes > 0 && age.bytes >= c.SnapshotBytes
	if age.events >= c.SnapshotEvery || isLarge {
		return true
	}
	return c.SnapshotAfter > 0 && time.Since(age.first) >= c.SnapshotAfter
}

// saveSnapshot stores a snapshot of a cached entry if one is due, and returns the entry to use from now on.
func (v *viewCore) saveSnapshot(ctx context.Context, key string, en *entry) *entry {
	if !v.isSnapshotDue(en) || v.outage.isActive() {
		return en
	}

	saved := en.copy()
	// Restart the count toward the next snapshot before saving. Otherwise, after a failure, every call would retry.
	saved.age = snapshotAge{}
	// If several goroutines get here, only the one that updates the cache stores the snapshot.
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
		v.outage.recordTimeout(ctx, limited)
		v.warn(ctx, "store", key, err)
	}
	return saved
}

// store writes a snapshot, and tells the storage how many of the newest snapshots to keep.
func (v *viewCore) store(ctx context.Context, key, kind string, s Snapshot, keep int) error {
	switch {
	case kind == kindSnapshot:
		if keep > 1 && v.removeLegacy(ctx, key, false) != nil {
			// We failed to delete outdated snapshots that may hold personal data, so have this write discard them. No
			// later cleanup would find them, because it looks only at the newest snapshot.
			keep = 1
		}
		s.Version = v.snapshotVersion
	case v.isPersonal:
		// Mark this permanent snapshot as free of personal data, or readers will assume that it has some. The mark is
		// true, because we refuse to encode a state that has personal data.
		s.Version += notPersonal
	}
	return v.writeSnapshot(ctx, v.names(kind, key)[0], s, keep)
}

// notPersonal is appended to the version string of a permanent snapshot, to certify that it holds no personal data.
const notPersonal = ".clear"

// outage is a circuit breaker for the snapshot storage. For some seconds after a timeout, the view skips all optional
// reads and writes of snapshots. Otherwise each call would wait for SnapshotTimeout.
type outage struct{ until atomic.Int64 }

const outageTime = 10 * time.Second

func (o *outage) isActive() bool { return time.Now().UnixNano() < o.until.Load() }

// recordTimeout trips the circuit breaker if a request to the snapshot storage has timed out.
func (o *outage) recordTimeout(ctx, limited context.Context) {
	if limited.Err() != nil && ctx.Err() == nil { // the request ran out of time, but its caller is still waiting
		o.until.Store(time.Now().Add(outageTime).UnixNano())
	}
}

// errSnapshotTimeout is the cause that a context reports when it is canceled because SnapshotTimeout has expired.
var errSnapshotTimeout = errors.New("the snapshot storage did not respond within SnapshotTimeout")

// readSnapshots yields the snapshots stored under a name. If SnapshotTimeout expires, the error says so.
func (v *viewCore) readSnapshots(ctx context.Context, name string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		for s, err := range v.cfg.Snapshots.Snapshots(ctx, name) {
			if !yield(s, withTimeoutCause(ctx, err)) {
				return
			}
		}
	}
}

// writeSnapshot stores a snapshot under a name. If SnapshotTimeout expires, the error says so.
func (v *viewCore) writeSnapshot(ctx context.Context, name string, s Snapshot, keep int) error {
	return withTimeoutCause(ctx, v.cfg.Snapshots.Store(ctx, name, s, keep))
}

// withTimeoutCause makes an error say that the snapshot storage timed out, if that is why ctx was canceled. Pass only
// errors from that storage. Otherwise the message would blame it for another component's delay.
func withTimeoutCause(ctx context.Context, err error) error {
	switch {
	case err == nil || !errors.Is(context.Cause(ctx), errSnapshotTimeout) || errors.Is(err, errSnapshotTimeout):
		return err
	case err == ctx.Err(): //nolint:errorlint // a wrapped error has details that are worth keeping
		return errSnapshotTimeout
	}
	return fmt.Errorf("%w: %w", errSnapshotTimeout, err)
}

var errPersonal = fmt.Errorf("%w: the value may contain personal data, which could never be erased from an epoch: keep the events, "+
	"or move that data to another stream", eventstore.ErrArgument)

// snapshotOf encodes an entry as a snapshot. It fails if the entry may contain personal data, or would not survive a
// JSON round trip.
func (v *viewCore) snapshotOf(key string, en *entry) (Snapshot, error) {
	if en.Expiry != nil {
		return Snapshot{}, errPersonal
	}

	s := Snapshot{Sequence: en.Last, Event: en.ID, Time: en.time, Version: v.version, Values: make(map[string]SnapshotValue)}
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

// Each kind of snapshot is stored under its own name, so that pruning old automatic ones never removes a permanent one.
const (
	kindSnapshot = "snapshot" // saved automatically, to speed up loading
	kindEpoch    = "epoch"    // saved on request and kept permanently, to stand in for deleted events
)

// snapshotNames returns the names under which a view's snapshots of one kind may be stored. New snapshots are written
// under the first name.
func snapshotNames(category, view, kind, key string) []string {
	name := category + "_" + view + "_" + kind
	if !strings.Contains(category, "_") && !strings.Contains(view, "_") {
		return []string{name + "-" + key}
	}
	// The name "a_b_c" could mean category "a_b" with view "c", or category "a" with view "b_c". Add the category's
	// length to tell them apart. Also return the name without the length, under which earlier releases wrote.
	return []string{name + strconv.Itoa(len(category)) + "-" + key, name + "-" + key}
}

func (v *viewCore) names(kind, key string) []string {
	return snapshotNames(v.stream.category, v.cfg.Name, kind, key)
}

// purpose says why snapshots are being read, which determines which of them are acceptable.
type purpose int

const (
	toSaveTime      purpose = iota // as a shortcut, which saves replaying the stream from its start
	toShow                         // to return the saved state as it is, even if newer events exist
	toReplaceEvents                // as a substitute for events that were deleted
)

// storedEntries decodes a stream's snapshots and yields their states, in the order in which the caller should try them.
func (v *viewCore) storedEntries(ctx context.Context, key string, until int64, why purpose) iter.Seq2[*entry, error] {
	return func(yield func(*entry, error) bool) {
		if v.cfg.Snapshots == nil {
			return
		}

		limit := time.Duration(0)
		if why == toSaveTime {
			limit = v.cfg.SnapshotTimeout
		}

		var unverified []Snapshot
		// hasChanged is set once we see a snapshot that was built with different definitions of the event types.
		hasChanged := false
		for s, err := range v.snapshotsOfKind(ctx, limit, kindSnapshot, key) { // newest first
			isOld := s.Version == v.oldVersion && !v.isPersonal
			isOther := s.Version != v.snapshotVersion && strings.HasPrefix(s.Version, v.oldVersion+".")
			isFormer := strings.HasPrefix(s.Version, v.formerVersion+strings.TrimPrefix(v.oldVersion, v.version)+".")
			isUnverified := isOld || isOther || isFormer
			hasChanged = hasChanged || isOther

			if err != nil { // report an unreadable snapshot, but go on to the next
				if !yield(nil, err) {
					return
				}
				continue
			}
			if s.Sequence > until { // it includes later events than the caller asked for
				continue
			}

			// Decide whether to trust an old-format snapshot, which does not record how the event structs were defined.
			// Assume that the structs are still the same, unless a newer snapshot showed a change.
			isTrustedOld := isOld && !hasChanged && v.wasExact(s)
			switch {
			case s.Version == v.snapshotVersion || isTrustedOld:
				if !yield(v.restore(key, s)) {
					return
				}
			case why == toReplaceEvents && isUnverified:
				unverified = append(unverified, s)
			}
		}

		if why == toSaveTime || !v.yieldEpochs(ctx, key, until, why, yield) {
			return
		}
		// As a last resort, yield snapshots written by other versions of the code, whose values may be inexact.
		for _, s := range unverified {
			if !yield(v.restore(key, s)) {
				return
			}
		}
	}
}

// yieldEpochs yields the states saved in a stream's epochs. An epoch is a snapshot that is kept permanently.
func (v *viewCore) yieldEpochs(ctx context.Context, key string, until int64, why purpose, yield func(*entry, error) bool) bool {
	for s, err := range v.snapshotsOfKind(ctx, 0, kindEpoch, key) {
		// Older releases let personal data into these snapshots. Assume that s has some, unless marked otherwise.
		isPersonal := v.isPersonal && !strings.HasSuffix(s.Version, notPersonal)
		isForbidden := isPersonal && why != toReplaceEvents
		isSkipped := s.Sequence > until || isForbidden
		if err == nil && isSkipped {
			continue
		}

		var en *entry
		if err == nil {
			en, err = v.restore(key, s)
		}
		if err == nil && isPersonal {
			// Keep the personal data in en out of new snapshots. Any non-nil Expiry prevents en from being saved.
			en.Expiry = new(erasure.Expiry)
		}
		if !yield(en, err) {
			return false
		}
	}
	return true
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

// snapshotsOfKind yields the view's snapshots of one kind, including those that earlier releases named differently.
func (v *viewCore) snapshotsOfKind(ctx context.Context, limit time.Duration, kind, key string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		for i, name := range v.names(kind, key) {
			for s, err := range v.readWithTimeout(ctx, limit, name) {
				isOwn := s.Event != uuid.Nil
				// Skip snapshots that belong to another view. Earlier releases could give two views the same storage
				// name (i > 0). A snapshot is ours if our stream has the event at which it was taken.
				if err == nil && isOwn && i > 0 {
					isOwn, err = v.stream.hasEventOf(ctx, key, s)
				}
				isWanted := isOwn || err != nil
				if isWanted && !yield(s, err) {
					return
				}
			}
		}
	}
}

// readWithTimeout yields the snapshots stored under a name. Each wait for the storage times out after limit, unless
// limit is 0.
func (v *viewCore) readWithTimeout(ctx context.Context, limit time.Duration, name string) iter.Seq2[Snapshot, error] {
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
				v.outage.recordTimeout(ctx, limited)
			}
			if !yield(s, err) {
				return
			}
			timer.Reset(limit)
		}
	}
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

// decodeValue decodes a value from a snapshot.
func (v *viewCore) decodeValue(version string, data json.RawMessage) (value any, err error) {
	if strings.HasPrefix(version+".", v.version+".") || strings.HasPrefix(version+".", v.formerVersion+".") {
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
		return value, fmt.Errorf("%w: it has version %s, but the view has %s: set ConvertEpoch", errEpochVersion, version, v.version)
	}
	return v.cfg.ConvertEpoch(old, data)
}

// errEpochVersion means that a permanent snapshot (an epoch) has an outdated format. That is harmless as long as the
// stream still has all its events, because we can replay them instead.
var errEpochVersion = errors.New("the epoch was stored before the view was changed")
