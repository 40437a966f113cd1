package eventsrc

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

func (v *viewCore) Refresh(ctx context.Context, key string) (State[any], error) {
	stream := v.streamKey(key)
	if err := checkKey(stream); err != nil {
		return State[any]{Sequence: -1}, v.wrapError("refresh", key, err)
	}

	en, err := v.replay(ctx, stream)
	if err == nil {
		en.age = snapshotAge{}
		v.cache.Replace(stream, v.cache.Get(stream), en)
	}

	switch {
	case v.cfg.Snapshots == nil:
	case err == nil && en.ID != uuid.Nil:
		err = v.replaceSnapshots(ctx, stream, en)
	case err == nil || errors.Is(err, ErrTruncated) || errors.Is(err, eventstore.ErrStreamDeleted):
		// The stream is empty or has lost events, so we cannot build a new snapshot. Just remove the obsolete ones.
		if failed := errors.Join(v.removeUnused(ctx, stream), v.removeLegacy(ctx, stream, true)); failed != nil {
			// Return only the cleanup failure. If we joined it with ErrStreamDeleted, a caller that expects the stream
			// to be deleted would ignore both errors.
			err = failed
		}
	}

	if err != nil {
		return State[any]{Sequence: -1}, v.wrapError("refresh", key, err)
	}
	return v.state(en, key), nil
}

// replay computes a stream's state from scratch, using neither the cache nor any snapshot.
func (v *viewCore) replay(ctx context.Context, key string) (*entry, error) {
	en, err := v.advance(ctx, key, v.emptyEntry(key), v.spanUntil(engine.End))
	if !errors.Is(err, ErrTruncated) || !v.cfg.AllowTruncated {
		return en, err
	}

	// Events were deleted, so a full replay is impossible. But if none are left at all, treat the stream as empty.
	page, failed := v.stream.storage.ReadPage(ctx, v.stream.name(key), 0, 1)
	if failed != nil {
		return nil, failed
	}
	if len(page.Events) > 0 {
		return nil, err
	}

	en = v.emptyEntry(key)
	en.Last = page.Last
	return en, nil
}

// replaceSnapshots replaces all snapshots of a stream with one that holds the given state.
func (v *viewCore) replaceSnapshots(ctx context.Context, key string, en *entry) error {
	s, encodeErr := v.snapshotOf(key, en)
	// If the state cannot be stored, carry on, so that the old snapshots are still removed.
	if encodeErr != nil && en.Expiry == nil {
		v.warn(ctx, "store", key, encodeErr)
	}

	// Find out whether the stream has any permanent snapshots, which we call epochs. We may replace existing ones, but
	// only the application may create the first.
	hasEpochs := false
	for _, err := range v.snapshotsOfKind(ctx, 0, kindEpoch, key) {
		hasEpochs = true
		if err != nil {
			return err
		}
		break
	}

	var errs []error
	for _, kind := range []string{kindSnapshot, kindEpoch} {
		for i, name := range v.names(kind, key) {
			isWanted := kind == kindSnapshot || hasEpochs
			mayBePersonal := kind == kindSnapshot && v.isPersonal
			switch {
			case i == 0 && encodeErr == nil && isWanted:
				errs = append(errs, v.store(ctx, key, kind, s, 1))
			case i == 0 || mayBePersonal:
				errs = append(errs, v.remove(ctx, name, nil))
			default:
				errs = append(errs, v.remove(ctx, name, func(s Snapshot) (bool, error) {
					isOwn, err := v.stream.hasEventOf(ctx, key, s)
					// Keep snapshots that may be another view's, since older releases could give two views the same
					// storage name. We can be sure that one is ours only if our stream has its last event.
					return !isOwn, err
				}))
			}
		}
	}
	return errors.Join(errs...)
}

// removeUnused cleans up after a stream's events were deleted. It removes the snapshots, even permanent ones, once the
// events at which they were taken are all gone.
func (v *viewCore) removeUnused(ctx context.Context, key string) error {
	page, err := v.stream.storage.ReadPage(ctx, v.stream.name(key), 0, 1)
	// Keep the snapshots if only part of the stream was deleted, since they may be all that is left of that part. Make
	// an exception for personal data, which must not outlive its events.
	mayBeOnlyRecord := len(page.Events) > 0 && !v.isPersonal
	mustKeep := err != nil || mayBeOnlyRecord
	if mustKeep && !errors.Is(err, eventstore.ErrStreamDeleted) {
		return err
	}

	isUsed := func(s Snapshot) (bool, error) { return v.stream.hasEventOf(ctx, key, s) }
	return errors.Join(v.remove(ctx, v.names(kindSnapshot, key)[0], isUsed), v.remove(ctx, v.names(kindEpoch, key)[0], isUsed))
}

// remove deletes all snapshots stored under a name, unless isNeeded is not nil and returns true for any of them.
func (v *viewCore) remove(ctx context.Context, name string, isNeeded func(Snapshot) (bool, error)) error {
	found := false
	for s, err := range v.readSnapshots(ctx, name) {
		if err == nil && s.Event == uuid.Nil {
			continue
		}

		found = true
		if isNeeded == nil {
			break
		}
		needed := false
		if err == nil {
			needed, err = isNeeded(s)
		}
		if needed || err != nil {
			return err
		}
	}
	if !found {
		return nil
	}

	// A snapshot storage has no delete method, so overwrite the snapshots with an empty one. Views ignore a snapshot
	// without an event ID.
	return v.writeSnapshot(ctx, name, Snapshot{}, 1)
}

// tryRemoveLegacy deletes snapshots from earlier releases that may contain personal data. A failure is only logged.
func (v *viewCore) tryRemoveLegacy(ctx context.Context, key string) {
	if !v.isPersonal || v.outage.isActive() {
		return
	}

	limited, cancel := context.WithTimeoutCause(ctx, v.cfg.SnapshotTimeout, errSnapshotTimeout)
	defer cancel()
	if err := v.removeLegacy(limited, key, false); err != nil {
		v.outage.recordTimeout(ctx, limited)
		v.warn(ctx, "remove", key, err)
	}
}

// removeLegacy deletes the snapshots that older releases of this library wrote, if they may contain personal data.
func (v *viewCore) removeLegacy(ctx context.Context, key string, always bool) error {
	if !v.isPersonal {
		return nil
	}

	for _, name := range v.names(kindSnapshot, key) {
		// Check whether the newest snapshot has the old format. If it has the new one, this cleanup has already run.
		s, err := v.newest(ctx, name)
		isOld := s.Event != uuid.Nil && strings.Count(s.Version, ".") < strings.Count(v.snapshotVersion, ".")
		isNeeded := false
		// If events were deleted, this snapshot may be the last record of them. Keep it then, unless the application
		// has forced the cleanup by calling Refresh.
		if isOld && !always {
			isNeeded, err = v.isOnlyRecord(ctx, key, s)
		}
		if err == nil && isOld && !isNeeded {
			err = v.remove(ctx, name, nil)
		}
		if err != nil {
			return fmt.Errorf("remove the snapshots of %.200q that may contain personal data: %w", name, err)
		}
	}
	return nil
}

// newest returns the newest readable snapshot stored under a name, or the zero Snapshot if there is none.
func (v *viewCore) newest(ctx context.Context, name string) (Snapshot, error) {
	var failed error
	for s, err := range v.readSnapshots(ctx, name) {
		failed = err
		if err == nil && s.Event != uuid.Nil {
			return s, nil
		}
	}
	return Snapshot{}, failed
}

// isOnlyRecord reports whether s is all that is left of some deleted events, so that removing s would lose data. It
// returns false if the application has said that it can do without deleted events (AllowTruncated).
func (v *viewCore) isOnlyRecord(ctx context.Context, key string, s Snapshot) (bool, error) {
	if has, err := v.stream.hasEventOf(ctx, key, s); !has || v.cfg.AllowTruncated {
		return false, err
	}

	page, err := v.stream.storage.ReadPage(ctx, v.stream.name(key), 0, 1)
	if err != nil || findEvent(page, 0) != nil {
		return false, err
	}

	// The stream's first events were deleted. Look for a permanent snapshot (an epoch) that can stand in for them. If
	// there is none (-1), s is the only record of those events.
	last, err := v.stream.lastEpoch(ctx, key, v)
	return last < 0, err
}
