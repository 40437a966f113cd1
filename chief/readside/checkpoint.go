package readside

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/internal/layout"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/listener"
)

// checkpoints stores each shard's checkpoint and lease in a stream of its own. A lease stays valid as long as the
// process that owns it sends heartbeats, so a single request renews all leases of a process.
type checkpoints struct {
	client    *eventstore.Client
	prefix    string // a checkpoint's stream is named prefix + the checkpoint's name
	processes *processes
	log       *slog.Logger // drops repeats of a message for one minute

	mu         sync.Mutex
	reserved   map[string]string // maps each lease in use to the component of this process that has reserved it
	unreleased map[string]bool   // the leases that this process has requested and not yet released
	checkedOn  map[string]int64  // per lease ever requested, the connection number when we last checked its owner
}

// These constants name the components of a process that compete for a lease.
const (
	componentWorker  = "worker"
	componentManager = "manager"
	componentCleanup = "tidy"
)

// record is a checkpoint and its lease, stored as a JSON event. The last event of the stream is the current record.
type record struct {
	At    *eventstore.Checkpoint `json:"at,omitempty"`    // nil: no checkpoint
	ID    string                 `json:"id,omitempty"`    // detects a restored backup; see listener.CheckpointID
	Lease uuid.UUID              `json:"lease,omitzero"`  // zero: the lease is free
	Owner string                 `json:"owner,omitempty"` // the process that holds the lease

	version eventstore.ExpectedVersion
}

func (c *checkpoints) read(ctx context.Context, name string) (r record, err error) {
	r.version, err = layout.LastStored(ctx, c.client, c.prefix+name, &r)
	return r, err
}

// replace overwrites the named record with next, using optimistic locking. next.version must be the version that the
// caller has read. On success, it is set to the new version.
func (c *checkpoints) replace(ctx context.Context, name string, next *record) (err error) {
	next.version, err = replaceStored(ctx, c.client, c.prefix+name, next.version, "checkpoint", next)
	return err
}

// Load returns a checkpoint. It needs no lease.
func (c *checkpoints) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	r, err := c.read(ctx, name)
	if err != nil {
		return eventstore.Checkpoint{}, err
	}
	if r.At == nil {
		return eventstore.Checkpoint{}, fmt.Errorf("%w in %q", listener.ErrNoCheckpoint, c.prefix+name)
	}

	listener.ReportCheckpointID(ctx, r.ID)
	return *r.At, nil
}

// Save overwrites a checkpoint without holding its lease. Imports and replays of skipped events use it.
func (c *checkpoints) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	r, err := c.read(ctx, name)
	if err != nil {
		return err
	}
	r.At = &at
	r.ID = listener.CheckpointID(ctx)
	return c.replace(ctx, name, &r)
}

// clear removes a checkpoint and its lease.
func (c *checkpoints) clear(ctx context.Context, name string) error {
	r, err := c.read(ctx, name)
	if err != nil || r.version == eventstore.NoStream {
		return err
	}
	return c.replace(ctx, name, &record{version: r.version})
}

// Acquire takes a lease, waiting as long as another live process or another component of this process holds it. owner
// names the calling component. A component must hold a given lease only once at a time, but may reacquire a lease that
// it has lost.
func (c *checkpoints) Acquire(ctx context.Context, name, owner string, _ time.Duration) (listener.Lease, error) {
	l, err := c.acquire(ctx, name, owner)
	if err != nil {
		return nil, err
	}
	return l, nil
}

func (c *checkpoints) acquire(ctx context.Context, name, owner string) (*lease, error) {
	var suspect suspectedOwner
	for {
		if c.reserve(name, owner) {
			l, err := c.tryAcquire(ctx, name, &suspect)
			if l != nil {
				l.component = owner
				return l, nil
			}
			c.unreserve(name, owner)
			if err != nil {
				return nil, err
			}
		}

		if err := pause.For(ctx, min(pollInterval/5, c.processes.ttl/10)); err != nil {
			return nil, err
		}
	}
}

// reserve takes an in-memory lock on a lease, so that only one part of this process uses the lease at a time. owner
// names that part. It returns false if the lock belongs to a different owner.
func (c *checkpoints) reserve(name, owner string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	if holder, ok := c.reserved[name]; ok && holder != owner {
		return false
	}
	c.reserved[name] = owner
	return true
}

// unreserve drops the in-memory claim on a lease, so that other components of this process can acquire it. Other
// processes still have to wait until the lease is released in the event store.
func (c *checkpoints) unreserve(name, owner string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reserved[name] == owner {
		delete(c.reserved, name)
	}
}

// setUnreleased adds a lease to the list of those that we still have to release, or removes it. Pass true even if it is
// unclear whether we got the lease. The caller must have called reserve.
func (c *checkpoints) setUnreleased(name string, mayOwn bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if mayOwn {
		c.unreleased[name] = true
		c.checkedOn[name] = connectionOf(c.client)
	} else {
		delete(c.unreleased, name)
	}
}

// releaseUnused releases the leases that this process may still own but no longer uses, for example after a failed
// release. Otherwise, other processes would wait for these leases as long as this process is alive.
func (c *checkpoints) releaseUnused(ctx context.Context) error {
	if err := c.findRestored(ctx); err != nil {
		return err
	}

	c.mu.Lock()
	unreleased := slices.Collect(maps.Keys(c.unreleased))
	c.mu.Unlock()

	for _, name := range unreleased {
		if !c.reserve(name, componentCleanup) {
			continue
		}
		err := c.free(ctx, name)
		c.setUnreleased(name, err != nil)
		c.unreserve(name, componentCleanup)
		if err != nil {
			return err
		}
	}
	return nil
}

// findRestored looks for leases that we have released, but that a restored backup has given back to us. It marks them
// to be released again. A restore breaks the connection, so it checks only after a reconnect.
func (c *checkpoints) findRestored(ctx context.Context) error {
	connection := connectionOf(c.client)
	c.mu.Lock()
	checkedOn := maps.Clone(c.checkedOn)
	c.mu.Unlock()

	for name, last := range checkedOn {
		if last == connection || !c.reserve(name, componentCleanup) {
			continue
		}

		r, err := c.read(ctx, name)
		if err == nil {
			c.mu.Lock()
			c.checkedOn[name] = connection
			if r.Owner == c.processes.self.Name {
				c.unreleased[name] = true
			}
			c.mu.Unlock()
		}
		c.unreserve(name, componentCleanup)
		if err != nil {
			return err
		}
	}
	return nil
}

// free gives up this process's lease. It rewrites the lease's record even if we are not the owner, to raise the
// record's version. Otherwise, an old request of ours that is still in flight could pass its version check and take the
// lease.
func (c *checkpoints) free(ctx context.Context, name string) error {
	for {
		r, err := c.read(ctx, name)
		if err != nil {
			return err
		}
		if r.Owner == c.processes.self.Name {
			r.Lease = uuid.Nil
			r.Owner = ""
		}

		// Retry if the record has changed meanwhile. A late request of ours may have made us the owner again.
		err = c.replace(ctx, name, &r)
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}
	}
}

// suspectedOwner tracks our wait for a lease whose owner has sent no heartbeat that we know of. The owner may have
// crashed, but it may also have only just started, so we cannot take the lease at once.
type suspectedOwner struct {
	lease uuid.UUID
	round int       // we stop waiting for the owner's first heartbeat after the poll with this number
	since time.Time // when this process first saw the lease
}

// usualHandover is how long we wait for a lease before logging a warning. A short wait is normal, because the previous
// owner only notices at its next poll that it should hand the shard over.
const usualHandover = 3 * pollInterval

// tryAcquire makes one attempt to take a lease. It returns nil, nil if another process holds the lease. It does the
// same if our own heartbeat is overdue, because the lease would expire too soon to be of use.
func (c *checkpoints) tryAcquire(ctx context.Context, name string, suspect *suspectedOwner) (*lease, error) {
	epoch, self, connection := c.processes.currentEpoch(), c.processes.self.Name, connectionOf(c.client)
	r, err := c.read(ctx, name)
	if err != nil || epoch == 0 {
		return nil, err
	}

	if r.Lease != uuid.Nil && r.Owner != self {
		isAlive, isDead, round := c.processes.find(r.Owner)
		if suspect.lease != r.Lease {
			// Give the owner two more heartbeat polls to show that it is alive. One is not enough, because a poll that
			// is already running may have missed the owner's first heartbeat.
			*suspect = suspectedOwner{r.Lease, round + 2, time.Now()}
		}
		mayBeNew := !isDead && round < suspect.round
		if isAlive || mayBeNew {
			if time.Since(suspect.since) > usualHandover {
				c.log.LogAttrs(ctx, slog.LevelWarn, "read side is waiting for a lease held by another process",
					slog.String("lease", name), slog.String("process", r.Owner))
			}
			return nil, nil //nolint:nilnil // see above
		}
	}

	r.Lease = uuid.New()
	r.Owner = self
	c.setUnreleased(name, true)
	if err := c.replace(ctx, name, &r); err != nil {
		if errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			err = nil // another process was faster
		}
		return nil, err
	}
	return &lease{checkpoints: c, name: name, epoch: epoch, connection: connection, last: r}, nil
}

// lease gives this process the exclusive right to update one checkpoint.
type lease struct {
	*checkpoints
	name      string
	component string // the component of this process that holds the lease
	epoch     int    // changes if our heartbeats lapse; this lease is then lost, as others may have taken it

	connection int64 // the number of the client connection on which the lease was acquired

	mu   sync.Mutex // guards last
	last record
}

// Renew checks that the lease is still valid. It sends no request, because the process's heartbeats renew all leases.
// It returns ErrFenced if other processes may have considered this process dead since it acquired the lease.
func (l *lease) Renew(context.Context) error {
	switch l.processes.currentEpoch() {
	case l.epoch:
		return nil
	case 0:
		return errors.New("this process has not renewed its lease recently")
	default:
		return fmt.Errorf("%w: other processes may have considered this one dead", listener.ErrFenced)
	}
}

// Load returns the checkpoint from memory. That copy is current, because only the lease holder changes the checkpoint.
func (l *lease) Load(ctx context.Context, _ string) (eventstore.Checkpoint, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.last.At == nil {
		return eventstore.Checkpoint{}, fmt.Errorf("%w in %q", listener.ErrNoCheckpoint, l.prefix+l.name)
	}
	listener.ReportCheckpointID(ctx, l.last.ID)
	return *l.last.At, nil
}

// Save stores the checkpoint. It returns ErrFenced if the lease has been lost.
func (l *lease) Save(ctx context.Context, _ string, at eventstore.Checkpoint) error {
	return l.update(ctx, func(r *record) {
		r.At = &at
		r.ID = listener.CheckpointID(ctx)
	})
}

// Release frees the lease and keeps the checkpoint. A failed release is retried in the background.
func (l *lease) Release(ctx context.Context) error {
	err := l.update(ctx, func(r *record) {
		r.Lease = uuid.Nil
		r.Owner = ""
	})
	l.setUnreleased(l.name, err != nil)
	l.unreserve(l.name, l.component)
	return err
}

func (l *lease) update(ctx context.Context, change func(*record)) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	for {
		next := l.last
		change(&next)
		err := l.replace(ctx, l.name, &next)
		if err == nil {
			l.last = next
			return nil
		}
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}

		// The record has changed since we last saw it. Retry, unless we have lost the lease.
		stored, err := l.read(ctx, l.name)
		if err != nil {
			return err
		}
		if stored.Lease != l.last.Lease {
			return fmt.Errorf("%w: held by %q", listener.ErrFenced, stored.Owner)
		}
		l.last = stored
	}
}
