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
	log       *slog.Logger // logs each message once a minute

	mu         sync.Mutex
	reserved   map[string]string // maps each lease in use to the component of this process that has reserved it
	unreleased map[string]bool   // the leases that this process has requested and not yet released
	checkedOn  map[string]int64  // maps each lease ever requested to the connection on which we last checked its owner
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

// replace stores next as the current record and updates next.version. It fails if the stream is no longer at that
// version.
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
	r.At, r.ID = &at, listener.CheckpointID(ctx)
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

// reserve claims a lease within this process, in memory only. It returns false if another component has the claim.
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

// setUnreleased records whether the event store may list this process as the owner of a lease, in which case we must
// release the lease later. The caller must have reserved the lease.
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

// findRestored rechecks the leases that this process once held, after each reconnect. If the server was restored from a
// backup, it may list this process as their owner again, so they must be released a second time.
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

// free makes sure that the event store does not list this process as the owner of a lease. It writes a new record even
// if we are not the owner now: an earlier request to acquire the lease may still be in flight, and the write makes the
// server reject that request.
func (c *checkpoints) free(ctx context.Context, name string) error {
	for {
		r, err := c.read(ctx, name)
		if err != nil {
			return err
		}
		if r.Owner == c.processes.self.Name {
			r.Lease, r.Owner = uuid.Nil, ""
		}

		// A conflict may mean that our own delayed request has just acquired the lease, so we retry.
		err = c.replace(ctx, name, &r)
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}
	}
}

// suspectedOwner tracks a lease whose owner may have crashed. We cannot take the lease at once, because the owner may
// be a new process whose first heartbeat we have not read yet.
type suspectedOwner struct {
	lease uuid.UUID
	round int       // the owner is dead if it is still unknown when the count of heartbeat reads reaches this
	since time.Time // when this process first saw the lease
}

// usualHandover is how long we wait for a lease before logging a warning. A short wait is normal, because the previous
// owner only notices at its next poll that it should hand the shard over.
const usualHandover = 3 * pollInterval

// tryAcquire makes one attempt to take a lease in the event store. It returns nil and no error if another process holds
// the lease, or if our own last heartbeat is too old.
func (c *checkpoints) tryAcquire(ctx context.Context, name string, suspect *suspectedOwner) (*lease, error) {
	epoch, self, connection := c.processes.currentEpoch(), c.processes.self.Name, connectionOf(c.client)
	r, err := c.read(ctx, name)
	if err != nil || epoch == 0 {
		return nil, err
	}

	if r.Lease != uuid.Nil && r.Owner != self {
		isAlive, isDead, round := c.processes.find(r.Owner)
		if suspect.lease != r.Lease {
			// Only a heartbeat read that starts after this point can prove the owner dead. One read may already be
			// running, so wait for two.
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

	r.Lease, r.Owner = uuid.New(), self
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
	epoch     int    // a number that changes if this process seems dead; the lease is valid only while it is unchanged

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
	return l.update(ctx, func(r *record) { r.At, r.ID = &at, listener.CheckpointID(ctx) })
}

// Release frees the lease and keeps the checkpoint. A failed release is retried in the background.
func (l *lease) Release(ctx context.Context) error {
	err := l.update(ctx, func(r *record) { r.Lease, r.Owner = uuid.Nil, "" })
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
