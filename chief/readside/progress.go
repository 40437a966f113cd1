package readside

import (
	"cmp"
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	stores "github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// This file decides which checkpoint a worker saves.
//
// After a new connection, the server may run on a backup. The listener of a worker notices that, and leaves out no events. But a
// read side must also continue by itself. A checkpoint in the backup is always right, because the server has stored it after its
// events. So a worker never replaces it with one of the lost history, and a new worker continues there.

// connectionOf returns a number that changes when the client loses its connection.
func connectionOf(c *eventstore.Client) int64 { return c.Transport().Connection() }

func (w *worker) hasReconnected() bool { return connectionOf(w.client) != w.lease.connection }

// noteNotice ends the worker after a new connection, because its lease may be lost too. It lets the worker catch up first: a page
// that is too large ends the connection too, and a new worker would ask for the same page.
func (w *worker) noteNotice(n subscription.Notice) {
	if n.Kind != subscription.NoticeFellBehind && n.Kind != subscription.NoticeResubscribed && w.hasReconnected() {
		w.cancel()
	}
}

// shardStore has the checkpoint of a shard. All listeners of a read side have the same name, so that each of them can replay
// the skipped events of all.
type shardStore struct {
	stores.Shard
	w *worker
}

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
	s.w.lease = l
	return shardLease{l, s.w}, nil
}

// shardLease is the lease of a worker.
type shardLease struct {
	*lease
	w *worker
}

// Save stores the checkpoint, unless that is of no use or the server does not have the events before it.
func (l shardLease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	id, connection := listener.CheckpointID(ctx), connectionOf(l.client)
	mark := history.Parse(at, id).Fingerprint
	if connection != l.connection {
		if ok, err := l.w.isInHistory(ctx, mark); !ok {
			return err
		}
	}
	if saved, err := l.Load(ctx, name); err == nil && l.w.isIdle(saved, at) {
		return nil
	}
	var before record
	err := l.update(ctx, func(r *record) { before, r.At, r.ID = *r, &at, id })
	if err != nil || connectionOf(l.client) == connection {
		return err
	}
	// The client may have sent the request again on the new connection.
	ok, err := l.w.isInHistory(ctx, mark)
	if ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout) // the worker has ended
	defer cancel()
	return cmp.Or(l.update(ctx, func(r *record) { r.At, r.ID = before.At, before.ID }), err)
}

// undoTimeout is how long Save tries to put the previous checkpoint back.
const undoTimeout = 5 * time.Second

// isInHistory reports whether the server has the record of a mark. If it has not, the worker ends.
func (w *worker) isInHistory(ctx context.Context, mark history.Fingerprint) (bool, error) {
	all := history.Stream{Client: w.client, Name: eventstore.AllStreams, Options: []eventstore.CallOption{eventstore.RequireLeader(true)}}
	switch verdict, err := all.Check(ctx, mark); {
	case verdict == history.Unknown:
		return false, err
	case verdict.Holds() && !mark.IsZero():
		return true, nil
	}
	w.cancel()
	return false, nil
}

// idleDistance is how far the log may grow, in positions, before a shard saves a checkpoint although the service has no new
// events. After a restart, the shard reads that part of the log again.
const idleDistance = 1 << 20

// isIdle reports whether a checkpoint is only a little after the saved one, with no event of the service in between. Each save
// makes the log longer, so that the shards would otherwise save for ever.
func (w *worker) isIdle(saved, at eventstore.Checkpoint) bool {
	return !ordering.Before(saved, w.seen) && offsetOf(at) < offsetOf(saved)+idleDistance
}
