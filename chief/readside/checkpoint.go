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

// checkpoints keeps each checkpoint in a stream of its own, together with the lease of its shard. A lease lasts as long as its
// process is alive. So a process needs one request to renew all its leases: see processes.
type checkpoints struct {
	client    *eventstore.Client
	prefix    string // of the streams
	processes *processes
	log       *slog.Logger // logs each message once a minute

	mu   sync.Mutex
	held map[string]string // the leases of this process, with the part of the program that has them
	owed map[string]bool   // leases that this process has asked for, and has not released
	had  map[string]int64  // all leases that it has asked for, with the last connection on which it has looked at them
}

// The parts of a process that acquire leases.
const (
	partWorker  = "worker"
	partManager = "manager"
	partTidy    = "tidy"
)

// record is the data of an event with a checkpoint. Only the last one in a stream counts.
type record struct {
	At    *eventstore.Checkpoint `json:"at,omitempty"`    // nil: no checkpoint
	ID    string                 `json:"id,omitempty"`    // of the checkpoint, see listener.CheckpointID
	Lease uuid.UUID              `json:"lease,omitzero"`  // zero: the lease is free
	Owner string                 `json:"owner,omitempty"` // the process that has the lease

	version eventstore.ExpectedVersion
}

func (c *checkpoints) read(ctx context.Context, name string) (r record, err error) {
	r.version, err = layout.LastStored(ctx, c.client, c.prefix+name, &r)
	return r, err
}

// replace stores a record in place of the one that has the version of next.
func (c *checkpoints) replace(ctx context.Context, name string, next *record) (err error) {
	next.version, err = replaceStored(ctx, c.client, c.prefix+name, next.version, "checkpoint", next)
	return err
}

// Load returns a checkpoint. It needs no lease.
func (c *checkpoints) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	r, err := c.read(ctx, name)
	if err == nil && r.At == nil {
		err = fmt.Errorf("%w in %q", listener.ErrNoCheckpoint, c.prefix+name)
	}
	if err != nil {
		return eventstore.Checkpoint{}, err
	}
	listener.ReportCheckpointID(ctx, r.ID)
	return *r.At, nil
}

// Save replaces a checkpoint without a lease. ReplayFailed of a listener uses it.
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

// Acquire waits until no other process that is alive has the lease, and no other part of this process. owner is the part. It
// has only one lease with this name at a time, and may acquire it again after it was lost.
func (c *checkpoints) Acquire(ctx context.Context, name, owner string, _ time.Duration) (listener.Lease, error) {
	l, err := c.acquire(ctx, name, owner)
	if err != nil {
		return nil, err
	}
	return l, nil
}

func (c *checkpoints) acquire(ctx context.Context, name, owner string) (*lease, error) {
	var dead deadOwner
	for {
		if c.reserve(name, owner) {
			l, err := c.tryAcquire(ctx, name, &dead)
			if l != nil {
				l.part = owner
				return l, nil
			}
			c.forget(name, owner)
			if err != nil {
				return nil, err
			}
		}
		if err := pause.For(ctx, min(poll/5, c.processes.ttl/10)); err != nil {
			return nil, err
		}
	}
}

func (c *checkpoints) reserve(name, owner string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if holder, ok := c.held[name]; ok && holder != owner {
		return false
	}
	c.held[name] = owner
	return true
}

// forget lets other parts of the process acquire a lease. Other processes wait for it until it is free in the store too.
func (c *checkpoints) forget(name, owner string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.held[name] == owner {
		delete(c.held, name)
	}
}

// owe notes whether the store may name this process as the owner of a lease. The caller has reserved the lease.
func (c *checkpoints) owe(name string, mayOwn bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if mayOwn {
		c.owed[name], c.had[name] = true, connectionOf(c.client)
	} else {
		delete(c.owed, name)
	}
}

// tidy frees the leases that this process may still have, although no part of it works with them. Other processes would wait
// for them as long as this one is alive.
func (c *checkpoints) tidy(ctx context.Context) error {
	if err := c.findRestored(ctx); err != nil {
		return err
	}
	c.mu.Lock()
	owed := slices.Collect(maps.Keys(c.owed))
	c.mu.Unlock()
	for _, name := range owed {
		if !c.reserve(name, partTidy) {
			continue
		}
		err := c.free(ctx, name)
		c.owe(name, err != nil)
		c.forget(name, partTidy)
		if err != nil {
			return err
		}
	}
	return nil
}

// findRestored adds the leases to owed that this process has released, and that the restore of a backup has given back to it.
func (c *checkpoints) findRestored(ctx context.Context) error {
	connection := connectionOf(c.client)
	c.mu.Lock()
	had := maps.Clone(c.had)
	c.mu.Unlock()
	for name, last := range had {
		if last == connection || !c.reserve(name, partTidy) {
			continue
		}
		r, err := c.read(ctx, name)
		if err == nil {
			c.mu.Lock()
			c.had[name] = connection
			if r.Owner == c.processes.self.Name {
				c.owed[name] = true
			}
			c.mu.Unlock()
		}
		c.forget(name, partTidy)
		if err != nil {
			return err
		}
	}
	return nil
}

// free stores a record without a lease of this process, also if the last record has none. A request of this process to acquire
// the lease may still be on its way, and the new record makes the server refuse it.
func (c *checkpoints) free(ctx context.Context, name string) error {
	for {
		r, err := c.read(ctx, name)
		if err != nil {
			return err
		}
		if r.Owner == c.processes.self.Name {
			r.Lease, r.Owner = uuid.Nil, ""
		}
		// After a conflict, the other record can be the one of that request.
		err = c.replace(ctx, name, &r)
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}
	}
}

// deadOwner is a process that has a lease and seems to be dead. It may also be new, so that this process has not heard of it.
type deadOwner struct {
	lease uuid.UUID
	round int       // of processes.refresh after which it is certain
	since time.Time // when this process first saw the lease
}

// usualHandover is how long a wait for a lease is not worth a message. The owner looks for changes once in each poll.
const usualHandover = 3 * poll

// tryAcquire returns nil if another process has the lease.
func (c *checkpoints) tryAcquire(ctx context.Context, name string, dead *deadOwner) (*lease, error) {
	life, self, connection := c.processes.life(), c.processes.self.Name, connectionOf(c.client)
	r, err := c.read(ctx, name)
	if err != nil || life == 0 {
		return nil, err
	}
	if r.Lease != uuid.Nil && r.Owner != self {
		isAlive, isDead, round := c.processes.find(r.Owner)
		if dead.lease != r.Lease {
			*dead = deadOwner{r.Lease, round + 2, time.Now()} // a refresh that begins after the record was read
		}
		mayBeNew := !isDead && round < dead.round
		if isAlive || mayBeNew {
			if time.Since(dead.since) > usualHandover {
				c.log.LogAttrs(ctx, slog.LevelWarn, "read side is waiting for a lease held by another process",
					slog.String("lease", name), slog.String("process", r.Owner))
			}
			return nil, nil //nolint:nilnil // see above
		}
	}
	r.Lease, r.Owner = uuid.New(), self
	c.owe(name, true)
	if err := c.replace(ctx, name, &r); err != nil {
		if errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			err = nil // another process was faster
		}
		return nil, err
	}
	return &lease{checkpoints: c, name: name, life: life, connection: connection, last: r}, nil
}

// lease is a lease that this process has.
type lease struct {
	*checkpoints
	name string
	part string // of the program that has the lease
	life int    // as processes.life returned it

	connection int64 // on which the process has read the record

	mu   sync.Mutex // guards last
	last record
}

// Renew sends no request. It returns ErrFenced if other processes may have seen this one as dead.
func (l *lease) Renew(context.Context) error {
	switch l.processes.life() {
	case l.life:
		return nil
	case 0:
		return errors.New("this process has not renewed its lease recently")
	default:
		return fmt.Errorf("%w: other processes may have considered this one dead", listener.ErrFenced)
	}
}

// Load returns the checkpoint without a request, because only this process changes it.
func (l *lease) Load(ctx context.Context, _ string) (eventstore.Checkpoint, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.At == nil {
		return eventstore.Checkpoint{}, fmt.Errorf("%w in %q", listener.ErrNoCheckpoint, l.prefix+l.name)
	}
	listener.ReportCheckpointID(ctx, l.last.ID)
	return *l.last.At, nil
}

// Save returns ErrFenced if another process has the lease.
func (l *lease) Save(ctx context.Context, _ string, at eventstore.Checkpoint) error {
	return l.update(ctx, func(r *record) { r.At, r.ID = &at, listener.CheckpointID(ctx) })
}

// Release makes the lease free, and keeps the checkpoint. If that fails, tidy tries again.
func (l *lease) Release(ctx context.Context) error {
	err := l.update(ctx, func(r *record) { r.Lease, r.Owner = uuid.Nil, "" })
	l.owe(l.name, err != nil)
	l.forget(l.name, l.part)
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
