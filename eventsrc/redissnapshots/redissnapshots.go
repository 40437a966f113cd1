// Package redissnapshots stores the snapshots of package eventsrc in Redis, and in servers that are compatible with it.
//
//	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{
//		Evolve:    evolve,
//		Snapshots: redissnapshots.New(redisClient, "bank:"),
//	})
//
// Without Redis, the views compute their values from all events. If Redis does not answer, a view first waits until the
// client gives up: with the default options of the client this takes several seconds. Choose a short ReadTimeout, and few
// MaxRetries.
//
// # Epochs
//
// View.Epoch deletes events, because their result is in a snapshot. If Redis loses this snapshot, the value is lost. So
// call Epoch only if Redis writes each change to disk (appendonly yes, appendfsync always) and never removes keys
// (maxmemory-policy noeviction). A replica that takes over may still lack the last changes.
package redissnapshots

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"runtime"

	"github.com/redis/go-redis/v9"

	"github.com/goeventstore/eventstore/eventsrc"
)

// New returns a storage for snapshots. The caller closes the client. The snapshots of a name are in a Redis list, whose key
// is the name after the prefix: bank:account_Account_snapshot-7 has those of the view Account of the stream
// account-7.
func New(client redis.UniversalClient, prefix string) eventsrc.SnapshotStorage {
	if client == nil {
		panic("redissnapshots: the client is nil")
	}
	return storage{client, prefix}
}

type storage struct {
	client redis.UniversalClient
	prefix string
}

func (s storage) Store(ctx context.Context, name string, snapshot eventsrc.Snapshot, keep int) error {
	data, err := json.Marshal(snapshot)
	if err != nil {
		return fmt.Errorf("encode the snapshot of %q: %w", name, err)
	}
	key := s.prefix + name
	_, err = await(ctx, func() ([]redis.Cmder, error) {
		return s.client.TxPipelined(ctx, func(tx redis.Pipeliner) error {
			tx.LPush(ctx, key, data)
			tx.LTrim(ctx, key, 0, int64(max(keep, 1)-1))
			return nil
		})
	})
	if err != nil {
		return fmt.Errorf("store the snapshot %q in Redis: %w", key, err)
	}
	return nil
}

func (s storage) Snapshots(ctx context.Context, name string) iter.Seq2[eventsrc.Snapshot, error] {
	return func(yield func(eventsrc.Snapshot, error) bool) {
		key := s.prefix + name
		// Nearly always, only the first one is needed. If another program stores a snapshot meanwhile, the next index has the
		// same snapshot again, which does not matter.
		for i := int64(0); ; i++ {
			data, err := await(ctx, func() ([]byte, error) { return s.client.LIndex(ctx, key, i).Bytes() })
			if errors.Is(err, redis.Nil) {
				return
			}
			if err != nil {
				yield(eventsrc.Snapshot{}, fmt.Errorf("read the snapshots %q from Redis: %w", key, err))
				return
			}
			var snapshot eventsrc.Snapshot
			if err = json.Unmarshal(data, &snapshot); err != nil {
				err = fmt.Errorf("decode the snapshot %d of %q in Redis: %w", i, key, err)
			}
			if !yield(snapshot, err) {
				return
			}
		}
	}
}

// await returns the result of a call of the client, or returns when ctx ends. The client itself waits for a reply until its
// ReadTimeout or its Close, and so long the goroutine stays. If a hook of the client panics, await does too.
func await[T any](ctx context.Context, call func() (T, error)) (T, error) {
	var (
		value, none T
		err         error
		returned    bool
		panicked    any
	)
	done := make(chan struct{}) // closed when the call has ended
	go func() {
		defer close(done)
		defer func() { panicked = recover() }()
		value, err = call()
		returned = true
	}()
	select {
	case <-done:
	case <-ctx.Done():
		return none, ctx.Err()
	}
	if panicked != nil {
		panic(panicked)
	}
	if !returned {
		runtime.Goexit()
	}
	return value, err
}
