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
	first         time.Time // when the oldest of these events was stored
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
	saved.age = snapshotAge{} // restart the count now, so that a failed write is not retried on every call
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
			// We failed to delete old snapshots that may hold personal data. Have the storage drop them with this
			// write, because later cleanups inspect only the newest snapshot.
			keep = 1
		}
		s.Version = v.snapshotVersion
	case v.isPersonal:
		// This stream's events can hold personal data, so a reader will suspect that the snapshot does too. Mark it as
		// clean, which the snapshotOf method verified when it built the snapshot.
		s.Version += notPersonal
	}
	return v.writeSnapshot(ctx, v.names(kind, key)[0], s, keep)
}

// notPersonal is appended to a permanent snapshot's version to certify that the snapshot holds no personal data.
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

// withTimeoutCause marks an error from the snapshot storage as a timeout, if that is why ctx was canceled.
// Do not use it for a failed read of events, because the message would blame the wrong storage.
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

// A storage keeps only the newest few snapshots under each name, so permanent snapshots need a name of their own.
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
	// Category "a_b" with view "c" would collide with category "a" with view "b_c", so add the category's length.
	// Earlier releases did not, so list their ambiguous name too.
	return []string{name + strconv.Itoa(len(category)) + "-" + key, name + "-" + key}
}

func (v *viewCore) names(kind, key string) []string {
	return snapshotNames(v.stream.category, v.cfg.Name, kind, key)
}

// purpose says why snapshots are being read, which determines which of them are acceptable.
type purpose int

const (
	toSaveTime      purpose = iota // to load a state faster than by replaying all its events
	toShow                         // to return the snapshot itself to the application
	toReplaceEvents                // to recover a state whose events were deleted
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

			// Early releases of this library did not record which event struct definitions a snapshot was built from.
			// Assume the current ones, unless a more recent snapshot was built from different definitions.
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

// yieldEpochs yields the states in permanent snapshots, which an application saves so that it can delete old events.
func (v *viewCore) yieldEpochs(ctx context.Context, key string, until int64, why purpose, yield func(*entry, error) bool) bool {
	for s, err := range v.snapshotsOfKind(ctx, 0, kindEpoch, key) {
		// Earlier releases let personal data into permanent snapshots, so suspect any whose version lacks this suffix.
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
			// This state may hold personal data, so keep it out of new snapshots. Any non-nil Expiry has that effect.
			en.Expiry = new(erasure.Expiry)
		}
		if !yield(en, err) {
			return false
		}
	}
	return true
}

// wasExact reports whether a snapshot is sure to decode to the values that were saved. Earlier releases of this library
// did not verify that when they wrote one.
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
				// Earlier releases stored snapshots under a name that two views could share by accident. So a snapshot
				// found under that old name counts as ours only if its last event is in our stream.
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

	// A stream's events may not have given the state a value yet, in which case s.Values is empty. The application can
	// still read the state's event number and time, so restore those separately.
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
		err = v.decode(data, pointer.Interface())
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

// errEpochVersion means that an epoch, a snapshot that can stand in for old events, has an outdated format.
// This matters only if those events were deleted.
var errEpochVersion = errors.New("the epoch was stored before the view was changed")
