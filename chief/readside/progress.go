package readside

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// This file decides which checkpoint a worker saves.
//
// After a new connection, the server may run on a backup. New events then get positions that the worker has passed already, and
// it would leave them out. A checkpoint that the server has stored is always right, because the server has stored it after
// its events. So after a new connection the worker ends, and a new one continues at the stored checkpoint.

// connectionOf returns a number that changes when the client loses its connection.
func connectionOf(c *eventstore.Client) int64 { return c.Transport().Connection() }

func (w *worker) hasReconnected() bool { return connectionOf(w.client) != w.lease.connection }

// missesNothing reports whether the worker has certainly got all events up to a checkpoint. After a new connection, that is so
// for the events that are older than its lease, if the server still has the lease. The worker must go on with those: a page
// that is too large ends the connection too, and a new worker would ask for the same page.
func (w *worker) missesNothing(ctx context.Context, at eventstore.Checkpoint) bool {
	connection := connectionOf(w.client)
	switch {
	case connection == w.lease.connection:
		return true
	case !isBefore(at, eventstore.AtPosition(w.lease.first.position)):
		return false
	case connection != w.checked:
		if r, err := w.checkpoints.read(ctx, w.checkpoint); err != nil || r.Lease != w.lease.first.Lease {
			return false
		}
		w.checked = connection
	}
	return true
}

// noteNotice ends the worker if no event comes from a new connection. Otherwise missesNothing decides.
func (w *worker) noteNotice(n subscription.Notice) {
	if n.Kind != subscription.NoticeFellBehind && n.Kind != subscription.NoticeResubscribed && w.hasReconnected() {
		w.cancel()
	}
}

// shardStore has the checkpoint of a shard. All listeners of a read side have the same name, so that each of them can replay
// the skipped events of all.
type shardStore struct{ w *worker }

func (s shardStore) name(name string) string {
	if name == s.w.side {
		return s.w.checkpoint
	}
	return name
}

func (s shardStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	return s.w.checkpoints.Load(ctx, s.name(name))
}

func (s shardStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return s.w.checkpoints.Save(ctx, s.name(name), at)
}

func (s shardStore) Acquire(ctx context.Context, name, owner string, _ time.Duration) (listener.Lease, error) {
	l, err := s.w.checkpoints.acquire(ctx, s.name(name), owner)
	if err != nil {
		return nil, err
	}
	s.w.lease, s.w.checked, s.w.handled = l, l.connection, handledEvent{} // the listener begins at the checkpoint of this lease
	return shardLease{l, s.w}, nil
}

// shardLease is the lease of a worker.
type shardLease struct {
	*lease
	w *worker
}

// Save stores the checkpoint, unless that is of no use or events before it may be missing.
func (l shardLease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	if l.w.missesNothing(ctx, at) {
		if saved, err := l.Load(ctx, name); err == nil && l.w.isIdle(saved, at) {
			return nil
		}
		var before *eventstore.Checkpoint
		err := l.update(ctx, func(r *record) { before, r.At = r.At, &at })
		if err != nil || l.w.missesNothing(ctx, at) {
			return err
		}
		// The client may have sent the request again on the new connection.
		if err := l.update(ctx, func(r *record) { r.At = before }); err != nil {
			return err
		}
	}
	defer l.w.cancel()
	if !l.w.handled.isStored(ctx, l.w.pages) {
		return nil
	}
	handled := eventstore.AfterPosition(l.w.handled.position) // so that a lost connection alone sends no event twice
	return l.update(ctx, func(r *record) {
		if r.At == nil || isBefore(*r.At, handled) {
			r.At = &handled
		}
	})
}

// idleDistance is how far the log may grow, in positions, before a shard saves a checkpoint although the service has no new
// events. After a restart, the shard reads that part of the log again.
const idleDistance = 1 << 20

// isIdle reports whether a checkpoint is only a little after the saved one, with no event of the service in between. Each save
// makes the log longer, so that the shards would otherwise save for ever.
func (w *worker) isIdle(saved, at eventstore.Checkpoint) bool {
	return !isBefore(saved, w.seen) && offsetOf(at) < offsetOf(saved)+idleDistance
}

// handledEvent is the last event that the handler of a worker has handled. The zero value is none.
type handledEvent struct {
	id       uuid.UUID
	position eventstore.Position
}

// isStored reports whether the server still has the event at the same position.
func (h handledEvent) isStored(ctx context.Context, p *pages) bool {
	if h == (handledEvent{}) {
		return false
	}
	var e eventstore.ResolvedEvent
	err := p.inTurn(ctx, func() (err error) {
		e, err = p.client.ReadEvent(ctx, eventstore.AllStreams, eventstore.AtPosition(h.position), eventstore.RawLinks(), eventstore.RequireLeader(true))
		return err
	})
	return err == nil && e.Original().ID == h.id
}
