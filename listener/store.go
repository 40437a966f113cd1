package listener

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/goeventstore/eventstore"
)

// ErrNoCheckpoint says that the store has no checkpoint with this name.
var ErrNoCheckpoint = errors.New("no checkpoint")

// errNotCheckpoint says that something else is stored in the place of a checkpoint.
var errNotCheckpoint = errors.New("is not a valid checkpoint")

// Store stores checkpoints by name. A listener never uses an empty name. The methods are safe for concurrent use.
//
// A store may also keep an id with each checkpoint, see CheckpointID.
type Store interface {
	// Load returns the checkpoint. If there is none, errors.Is(err, ErrNoCheckpoint) is true.
	Load(ctx context.Context, name string) (eventstore.Checkpoint, error)
	// Save replaces the checkpoint. When it returns nil, the checkpoint is as durable as the store. A checkpoint that a
	// program saves itself has no id, so a listener accepts it after eventstore.ErrHistoryChanged.
	Save(ctx context.Context, name string, at eventstore.Checkpoint) error
}

// Remover is a Store that can remove a checkpoint. RunPatch uses it to leave nothing behind. The stores of this package
// have it.
type Remover interface {
	// Remove removes the checkpoint, so that Load returns ErrNoCheckpoint. If there is none, it returns nil.
	Remove(ctx context.Context, name string) error
}

// MemoryStore returns a store that loses its checkpoints when the process ends.
func MemoryStore() Store { return &memoryStore{at: make(map[string]storedCheckpoint)} }

type memoryStore struct {
	mu sync.Mutex
	at map[string]storedCheckpoint
}

type storedCheckpoint struct {
	at eventstore.Checkpoint
	id string
}

func (s *memoryStore) Load(ctx context.Context, name string) (eventstore.Checkpoint, error) {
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
