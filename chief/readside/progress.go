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

// This file keeps the checkpoints valid when the server is restored from a backup.
//
// A restore can happen during any reconnect. A worker's listener detects it and skips no events, but the read side must
// also recover without an operator. A checkpoint in the backup is always valid, because it was stored after its events.
// So a worker never overwrites that checkpoint with a position from the lost history, and a new worker resumes from it.

// connectionOf returns a number that changes when the client loses its connection.
func connectionOf(c *eventstore.Client) int64 { return c.Transport().Connection() }

func (w *worker) hasReconnected() bool { return connectionOf(w.client) != w.lease.connection }

// onNotice stops the worker after a reconnect, because a restored server may no longer have the worker's lease.
func (w *worker) onNotice(n subscription.Notice) {
	// Let the worker catch up first. An oversized page also closes the connection, and a new worker would request the
	// same page again.
	if n.Kind != subscription.NoticeFellBehind && n.Kind != subscription.NoticeResubscribed && w.hasReconnected() {
		w.cancel()
	}
}

// shardStore is the checkpoint store of a shard's listener. All listeners of a read side share one name, so that any of
// them can replay all skipped events. This store maps that name to the shard's own checkpoint.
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

// shardLease wraps a worker's lease to avoid saving checkpoints that are unnecessary, or invalid after a restore.
type shardLease struct {
	*lease
	w *worker
}

// Save stores the checkpoint. It stores nothing if the service has no new events and the position has hardly moved. If
// the server has lost the events before the checkpoint, for example through a restore, Save stops the worker instead.
func (l shardLease) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	id, connection := listener.CheckpointID(ctx), connectionOf(l.client)
	fingerprint := history.Parse(at, id).Fingerprint
	if connection != l.connection {
		if ok, err := l.w.isInHistory(ctx, fingerprint); !ok {
			return err
		}
	}

	if saved, err := l.Load(ctx, name); err == nil && l.w.isIdle(saved, at) {
		return nil
	}

	var before record
	err := l.update(ctx, func(r *record) {
		before = *r
		r.At, r.ID = &at, id
	})
	if err != nil || connectionOf(l.client) == connection {
		return err
	}

	// The client reconnected during the save, so the write may have reached a restored server. Undo the write unless
	// the server has the events before the checkpoint.
	ok, err := l.w.isInHistory(ctx, fingerprint)
	if ok {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout) // the worker may be canceled by now
	defer cancel()
	undoErr := l.update(ctx, func(r *record) { r.At, r.ID = before.At, before.ID })
	return cmp.Or(undoErr, err)
}

// undoTimeout limits the attempt to put back the previous checkpoint after an invalid checkpoint was saved.
const undoTimeout = 5 * time.Second

// isInHistory reports whether the server still has the event that a fingerprint identifies. If not, it stops the
// worker, so that a new worker starts from the checkpoint that the server has.
func (w *worker) isInHistory(ctx context.Context, fingerprint history.Fingerprint) (bool, error) {
	all := history.Stream{Client: w.client, Name: eventstore.AllStreams, Options: []eventstore.CallOption{eventstore.RequireLeader(true)}}
	switch result, err := all.Check(ctx, fingerprint); {
	case result == history.Unknown:
		return false, err
	case result.Holds() && !fingerprint.IsZero():
		return true, nil
	}

	w.cancel()
	return false, nil
}

// idleDistance is how far the log position may advance before a shard saves a checkpoint, if the service has no new
// events. It limits how much of the log the shard rereads after a restart.
const idleDistance = 1 << 20

// isIdle reports whether saving a checkpoint is unnecessary, because the service has no new events and the position has
// hardly moved. Each save itself advances the log, so without this check the shards would keep saving forever.
func (w *worker) isIdle(saved, at eventstore.Checkpoint) bool {
	return !ordering.Before(saved, w.seen) && offsetOf(at) < offsetOf(saved)+idleDistance
}
