package readside

import (
	"cmp"
	"context"
	"time"

	"github.com/goeventstore/eventstore"
	stores "github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/listener"
	"github.com/goeventstore/eventstore/subscription"
)

// This file lets the workers recover without an operator when the server is restored from a backup.
//
// A restore can happen during any reconnect. The worker's listener detects it and skips no events, but its position may
// point to events that no longer exist. The checkpoint in the backup is still valid, because it was stored after its
// events. So a worker must never overwrite that checkpoint with a lost position. Instead it stops, and a new worker
// resumes from the checkpoint.

// connectionOf returns a number that changes when the client loses its connection.
func connectionOf(c *eventstore.Client) int64 { return private.Session(c).Connection() }

func (w *worker) hasReconnected() bool { return connectionOf(w.client) != w.lease.connection }

// onNotice stops the worker after a reconnect, so that a new worker acquires the lease afresh. The server may have been
// restored from a backup in the meantime, which could have erased our lease.
func (w *worker) onNotice(n subscription.Notice) {
	// Do not stop while the subscription is still catching up. The connection may have dropped because a page of events
	// was too large. A new worker would request the same page, and lose the connection again.
	if n.Kind != subscription.NoticeFellBehind && n.Kind != subscription.NoticeResubscribed && w.hasReconnected() {
		w.cancel()
	}
}

// shardStore gives each shard its own checkpoint, although all shards ask for it by the same name. They share that name
// because skipped events are recorded under it, and any shard must be able to replay them all.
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

// shardLease is a lease whose Save method drops checkpoints that are redundant, or that point to lost events.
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
		r.At = &at
		r.ID = id
	})
	if err != nil || connectionOf(l.client) == connection {
		return err
	}

	// We reconnected during the save, and the server may have been restored from a backup in between. Our checkpoint
	// could then point to events that the server has lost. If so, or if we cannot tell, put the previous one back.
	ok, err := l.w.isInHistory(ctx, fingerprint)
	if ok {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout) // the worker may be canceled by now
	defer cancel()
	undoErr := l.update(ctx, func(r *record) {
		r.At = before.At
		r.ID = before.ID
	})
	return cmp.Or(undoErr, err)
}

// undoTimeout is the timeout for rolling back a checkpoint that turns out to point to events that the server has lost.
const undoTimeout = 5 * time.Second

// isInHistory reports whether the server still has the given event, which a restored backup may lack. If the event is
// lost, so is this worker's position. It then stops the worker, and a new one resumes from the stored checkpoint.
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

// idleDistance is how many bytes of unrelated events we read past before we save a checkpoint anyway. It limits how
// much of the log we must reread after a restart.
const idleDistance = 1 << 20

// isIdle reports whether we can skip saving the checkpoint at, because only a few unrelated events follow saved. Each
// save adds an event to the log, so without this check, every save would trigger another.
func (w *worker) isIdle(saved, at eventstore.Checkpoint) bool {
	return !ordering.Before(saved, w.seen) && offsetOf(at) < offsetOf(saved)+idleDistance
}
