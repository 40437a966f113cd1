package listener

import (
	"context"
	"fmt"
	"sync"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener/internal/settings"
	"github.com/goeventstore/eventstore/listener/internal/states"
)

// Store keeps checkpoints by name. Its methods must be safe for concurrent use. A listener never passes an empty name.
//
// Names are case-sensitive, can be long, and can contain any character. A store may refuse only those with NUL bytes or
// invalid UTF-8, and on Windows the names of devices, with [eventstore.ErrArgument].
//
// A checkpoint is a position in the stream. If the listener holds events or has partitions, the text of its checkpoint
// also has a suffix that says so. A release that does not know the suffix refuses the checkpoint, because it would lose
// or repeat events. So a store must keep the whole text.
//
// With partitions, the store also gets the names NAME/partition-N and NAME/instance-N. To move the checkpoint, save one
// under NAME as usual. That moves all partitions, backward if they are further. With transactions, stop the instances
// first, or use [Reset].
//
// A method that fails because its context is done must return an error that matches the context's error. An error that
// a retry can solve must not match ErrArgument, ErrClosed, ErrAccessDenied, ErrReadOnly or ErrStreamDeleted of package
// eventstore, because those can end Run.
//
// A store should also keep an ID with each checkpoint, so that listeners can detect a restored backup across restarts;
// see [CheckpointID]. Package [github.com/goeventstore/eventstore/listener/storetest] tests the rules for stores.
type Store interface {
	// Load returns the checkpoint, or an error that matches [ErrNoCheckpoint] if there is none. It must see every save
	// that has returned, because a listener loads the checkpoint before each save and goes back if it is older than the
	// last one saved.
	Load(ctx context.Context, name string) (eventstore.Checkpoint, error)
	// Save replaces the checkpoint with any other, including Start, which is different from having none. It is as
	// durable as the store once Save returns nil. A checkpoint that you save yourself has no ID, which is why a
	// listener accepts it after [eventstore.ErrHistoryChanged], and with any filter.
	Save(ctx context.Context, name string, at eventstore.Checkpoint) error
}

// Remover is a [Store] that can delete checkpoints. RunPatch uses it to clean up its progress. All stores in this
// package implement it.
type Remover interface {
	// Remove deletes the checkpoint, so that Load returns [ErrNoCheckpoint]. It returns nil if there is none.
	Remove(ctx context.Context, name string) error
}

// CheckpointID returns the ID that a [Store] should keep with a checkpoint, so that listeners can detect a restored
// backup or a wider [Config.Where] across restarts. Call it with the context passed to Save. In InTx, call it after do
// has returned; if do left the checkpoint unchanged, keep the stored ID. Acquire, Renew and Release keep it too.
//
// The ID identifies the history before the checkpoint and the filter, and is a single line of at most 255 ASCII
// characters. Store it atomically with the checkpoint, and pass it to [ReportCheckpointID] in Load. It is empty if the
// listener does not know it or the caller is not a listener, in which case you must remove the stored ID.
//
// All stores in this module do this. A store that wraps one of them keeps the ID if it passes the context on.
//
// A listener of $all also compares timestamps, and so usually detects a restore even if the new event at its checkpoint
// has the ID of the lost one, or was removed. That does not help if the restore lost only one event, or if the
// checkpoint is inside an explicit transaction.
func CheckpointID(ctx context.Context) string { return states.IDToSave(ctx) }

// ReportCheckpointID passes the ID that was stored with a checkpoint to the listener. A [Store] calls it from Load,
// with the context that Load received. See [CheckpointID].
func ReportCheckpointID(ctx context.Context, id string) { states.ReportID(ctx, id) }

// MemoryStore returns a store that keeps checkpoints in memory, so that they are lost when the process exits.
func MemoryStore() Store { return &memoryStore{at: make(map[string]storedCheckpoint)} }

type memoryStore struct {
	mu sync.Mutex
	at map[string]storedCheckpoint
}

// storedCheckpoint is a checkpoint and a fingerprint of the event history before it; see [CheckpointID].
type storedCheckpoint struct {
	at eventstore.Checkpoint
	id string
}

func (s *memoryStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
	settings.ReportTraits(ctx, settings.StoreTraits{Place: s, Name: name})

	s.mu.Lock()
	defer s.mu.Unlock()
	stored, ok := s.at[name]
	if !ok {
		return eventstore.Checkpoint{}, fmt.Errorf("%w in memory", ErrNoCheckpoint)
	}
	ReportCheckpointID(ctx, stored.id)
	return stored.at, nil
}

func (s *memoryStore) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.at[name] = storedCheckpoint{at, CheckpointID(ctx)}
	return nil
}

func (s *memoryStore) Remove(_ context.Context, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.at, name)
	return nil
}
