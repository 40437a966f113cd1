package sqlkeys

import (
	"context"
	"fmt"
	"sync"

	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/typed"
)

// replicated has, for each person, the ID of a key that the synchronous standby is known to have.
type replicated struct {
	mu  sync.Mutex
	ids map[string]erasure.KeyID
}

// maxReplicated bounds replicated.ids, which is emptied when it is full.
const maxReplicated = 100_000

func (r *replicated) has(person string, id erasure.KeyID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	known, isKnown := r.ids[person]
	return isKnown && known == id
}

func (r *replicated) add(person string, id erasure.KeyID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ids == nil || len(r.ids) >= maxReplicated {
		r.ids = make(map[string]erasure.KeyID)
	}
	r.ids[person] = id
}

// awaitStandby waits until the standby has a key. The commit that has stored it may have stopped waiting for that.
func (k *keys) awaitStandby(ctx context.Context, person string, key typed.Key) error {
	if k.replicated.has(person, idOf(key)) {
		return nil
	}
	if err := k.db.AwaitStandby(ctx); err != nil {
		return fmt.Errorf("sqlkeys: wait for the synchronous standby: %w", err)
	}
	k.replicated.add(person, idOf(key))
	return nil
}

func idOf(key typed.Key) erasure.KeyID { return erasure.KeyID(key[:]) }
