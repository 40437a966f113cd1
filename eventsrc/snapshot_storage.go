package eventsrc

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/app/engine"
)

// This file has the requests of a view to its SnapshotStorage: under which names, and for how long.

// snapshotNames returns the names under which a view's snapshots of one kind may be stored. New snapshots are written
// under the first name. Epochs have their own, so that pruning old snapshots never removes one.
func snapshotNames(category, view string, kind engine.Source, streamKey string) []string {
	name := category + "_" + view + "_snapshot"
	if kind == engine.Epoch {
		name = category + "_" + view + "_epoch"
	}
	if !strings.Contains(category, "_") && !strings.Contains(view, "_") {
		return []string{name + "-" + streamKey}
	}
	// The name "a_b_c" could mean category "a_b" with view "c", or category "a" with view "b_c". Add the category's
	// length to tell them apart. Also return the name without the length, under which earlier releases wrote.
	return []string{name + strconv.Itoa(len(category)) + "-" + streamKey, name + "-" + streamKey}
}

func (v *viewCore) names(kind engine.Source, streamKey string) []string {
	return snapshotNames(v.stream.category, v.cfg.Name, kind, streamKey)
}

// snapshotName returns the prefix of the names under which the view stores snapshots, or "" if it stores none.
func (v *viewCore) snapshotName() string {
	if v.cfg.Snapshots == nil {
		return ""
	}
	return v.stream.category + "_" + v.cfg.Name
}

// snapshotsOfKind yields the view's snapshots of one kind, including those that earlier releases named differently.
func (v *viewCore) snapshotsOfKind(ctx context.Context, limit time.Duration, kind engine.Source, streamKey string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		for i, name := range v.names(kind, streamKey) {
			for s, err := range v.readWithTimeout(ctx, limit, name) {
				isOwn := s.Event != uuid.Nil
				// Skip snapshots that belong to another view. Earlier releases could give two views the same storage
				// name (i > 0). A snapshot is ours if our stream has the event at which it was taken.
				if err == nil && isOwn && i > 0 {
					isOwn, err = v.stream.hasEventOf(ctx, streamKey, s)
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

		for s, err := range v.cfg.Snapshots.Snapshots(limited, name) {
			timer.Stop()
			if err != nil {
				v.outage.recordTimeout(ctx, limited)
			}
			if !yield(s, withTimeoutCause(limited, err)) {
				return
			}
			timer.Reset(limit)
		}
	}
}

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
