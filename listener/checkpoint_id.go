package listener

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/goeventstore/eventstore/internal/app/history"
)

// CheckpointID returns the ID that a [Store] should keep with a checkpoint, so that listeners can detect a restored
// backup across restarts. Call it with the context passed to Save. In InTx, call it after do has returned; if do
// left the checkpoint unchanged, keep the stored ID. Acquire, Renew and Release keep it too.
//
// The ID identifies the history before the checkpoint, and is a single line of at most 255 ASCII characters. Store it
// atomically with the checkpoint, and pass it to [ReportCheckpointID] in Load. It is empty if the listener does not
// know it or the caller is not a listener, in which case you must remove the stored ID.
//
// All stores in this module do this. A store that wraps one of them only has to pass the context on.
func CheckpointID(ctx context.Context) string {
	c, ok := ctx.Value(storeCallKey{}).(*storeCall)
	if !ok {
		return ""
	}
	c.isAsked.Store(true)
	return c.saving.ID()
}

// ReportCheckpointID passes the ID that was stored with a checkpoint to the listener. A [Store] calls it from Load,
// with the context that Load received. See [CheckpointID].
func ReportCheckpointID(ctx context.Context, id string) {
	if c, ok := ctx.Value(storeCallKey{}).(*storeCall); ok {
		c.loaded.Store(&id)
	}
}

type storeCallKey struct{}

// storeCall carries an id through one call of a store. It is in the context, so that it also passes through stores that
// wrap others and know nothing of ids.
type storeCall struct {
	saving  history.Point
	isAsked atomic.Bool // the store has called CheckpointID
	loaded  atomic.Pointer[string]
}

func (c *storeCall) in(ctx context.Context) context.Context {
	return context.WithValue(ctx, storeCallKey{}, c)
}

// unstoredIDs has the ids of a checkpoint whose store does not keep them. A save that has failed may have been applied.
type unstoredIDs struct{ saved, failed history.Point }

// checkpointIDs loads and saves checkpoints with their ids, and remembers the ids that a store does not keep.
type checkpointIDs struct {
	*settings
	hasLogged atomic.Bool // that the store does not keep them

	mu       sync.Mutex
	unstored map[string]unstoredIDs // by the name of the checkpoint
}

// load loads a checkpoint with its id, and without the note of held events.
func (c *checkpointIDs) load(ctx context.Context, store Store, name string) (history.Point, error) {
	p, err := c.loadNoted(ctx, store, name)
	p.Checkpoint, _ = splitNote(p.Checkpoint)
	return p, err
}

// loadNoted is load for a caller that needs the note.
func (c *checkpointIDs) loadNoted(ctx context.Context, store Store, name string) (history.Point, error) {
	var call storeCall
	at, err := store.Load(call.in(ctx), name)
	if err != nil {
		return history.Point{}, err
	}
	if id := call.loaded.Load(); id != nil && *id != "" {
		return history.Parse(at, *id), nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.unstored[name]
	switch at {
	case known.saved.Checkpoint:
		return known.saved, nil
	case known.failed.Checkpoint:
		return known.failed, nil
	}
	return history.Point{Checkpoint: at}, nil
}

// save saves a checkpoint with its id.
func (c *checkpointIDs) save(ctx context.Context, store Store, name string, p history.Point) error {
	call := storeCall{saving: p}
	err := store.Save(call.in(ctx), name, p.Checkpoint)
	c.noteSave(ctx, name, &call, err)
	return err
}

// noteSave keeps an id in memory if the store has not asked for it.
func (c *checkpointIDs) noteSave(ctx context.Context, name string, call *storeCall, err error) {
	c.mu.Lock()
	known := c.unstored[name]
	known.failed = call.saving
	if err == nil {
		known.saved = call.saving
	}
	c.unstored[name] = known
	if call.isAsked.Load() {
		delete(c.unstored, name)
	}
	c.mu.Unlock()
	if err == nil && !call.isAsked.Load() && !call.saving.Mark.IsZero() && !c.hasLogged.Swap(true) {
		c.cfg.Logger.LogAttrs(ctx, slog.LevelInfo, "the listener's store does not keep checkpoint IDs, "+
			"so a restore of the server cannot be detected across restarts; see listener.CheckpointID", slog.String("listener", c.cfg.Name))
	}
}
