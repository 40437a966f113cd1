package rules

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/listener"
)

// Two replicas with transactions have no lease. The slower one has read events ahead when it finds that the other has
// passed them, and must neither apply them nor hold them again.
func TestAPassedEventIsNeitherAppliedNorHeld(t *testing.T) {
	for row, types := range map[string][]string{
		"no key is held":           {"free", "free", "free", "free", "free", "free", "free"},
		"the batch has a held key": {"poison", "free", "free", "free", "free", "free", "poison"},
		"the batch starts with it": {"poison", "free", "free", "free", "poison", "free", "free"},
	} {
		for column, newReplica := range replicas {
			cell(t, row, column, func(t *testing.T, c *eventstore.Client) {
				db := &racingDatabase{at: make(map[string]eventstore.Checkpoint)}
				write := func(types ...string) {
					var events []eventstore.EventData
					for _, eventType := range types {
						events = append(events, eventstore.JSONEvent(eventType, struct{}{}))
					}
					must(c.Append(t.Context(), "orders", eventstore.Any, events))
					time.Sleep(3 * time.Second)
				}

				fast := make(chan struct{}, 1)
				first := newReplica(c, racingConfig(1), db, waitForPermit(fast))
				start(t, first.Run)
				if types[0] == "free" {
					fast <- struct{}{}
				}
				write(types[0])
				write(types[1:]...)

				// This one waits in the batch of the events 1 to 3, and has read 4 to 6 ahead.
				slow := make(chan struct{})
				start(t, newReplica(c, racingConfig(3), db, waitForPermit(slow)).Run)
				time.Sleep(time.Second)
				for range 4 {
					fast <- struct{}{}
				}
				time.Sleep(time.Second)

				close(slow)
				time.Sleep(3 * time.Second)
				close(fast)
				time.Sleep(10 * time.Second)

				var free []int64
				for number, eventType := range types {
					if eventType == "free" {
						free = append(free, int64(number))
					}
				}
				require.Equal(t, free, db.rows())
				require.Equal(t, len(types)-len(free), heldEvents(first))
			})
		}
	}
}

func heldEvents(l *listener.Listener) int {
	if held := l.Status().Held; held != nil {
		return held.Events
	}
	return 0
}

// Holding one more event must not copy those that are held already.
func TestHoldingAnEventCostsTheSameHoweverManyAreHeld(t *testing.T) {
	bytesPerEvent := make(map[int]uint64)
	for _, count := range []int{500, 8000} {
		cell(t, strconv.Itoa(count), "New", func(t *testing.T, c *eventstore.Client) {
			add(t, c, "orders", count)
			l := newPlain(c, listener.Config{Stream: "orders", OnFailure: listener.RetryThenHold(1)}, newDatabase(), fail)

			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			require.NoError(t, l.Run(within(t, 30*time.Second)))
			runtime.ReadMemStats(&after)

			require.Equal(t, count, heldEvents(l))
			bytesPerEvent[count] = (after.TotalAlloc - before.TotalAlloc) / uint64(count)
		})
	}
	require.Less(t, bytesPerEvent[8000], 2*bytesPerEvent[500])
}

type racingHandler = listener.TxHandler[*racingTx]

var replicas = map[string]func(*eventstore.Client, listener.Config, *racingDatabase, racingHandler) *listener.Listener{
	"NewTx": func(c *eventstore.Client, cfg listener.Config, db *racingDatabase, h racingHandler) *listener.Listener {
		return must(listener.NewTx(c, cfg, db, h))
	},
	"NewTxBatch": func(c *eventstore.Client, cfg listener.Config, db *racingDatabase, h racingHandler) *listener.Listener {
		return must(listener.NewTxBatch(c, cfg, db, func(ctx context.Context, tx *racingTx, batch []eventstore.ResolvedEvent) error {
			return each(func(ctx context.Context, e eventstore.ResolvedEvent) error { return h(ctx, tx, e) })(ctx, batch)
		}))
	},
}

func racingConfig(saveEvery int) listener.Config {
	return listener.Config{
		Name: name, Stream: "orders", SaveEvery: saveEvery, OnFailure: listener.RetryThenHold(1),
		Key: func(e eventstore.ResolvedEvent) string { return e.Event.Type },
	}
}

// waitForPermit returns a handler that fails for the type "poison", and waits for a permit before any other event.
func waitForPermit(permits <-chan struct{}) racingHandler {
	return func(ctx context.Context, tx *racingTx, e eventstore.ResolvedEvent) error {
		if e.Event.Type == "poison" {
			return errors.New("a bug")
		}

		select {
		case <-permits:
			tx.added = append(tx.added, e.Event.Number)
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// racingDatabase takes no locks, and repeats a transaction that has lost a race.
type racingDatabase struct {
	mu      sync.Mutex
	at      map[string]eventstore.Checkpoint
	applied []int64
}

type racingTx struct{ added []int64 }

func (d *racingDatabase) rows() []int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.applied
}

func (d *racingDatabase) Load(_ context.Context, name string) (eventstore.Checkpoint, error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	at, found := d.at[name]
	if !found {
		return at, listener.ErrNoCheckpoint
	}
	return at, nil
}

func (d *racingDatabase) Save(ctx context.Context, name string, at eventstore.Checkpoint) error {
	return d.InTx(ctx, name, func(*racingTx, eventstore.Checkpoint) (eventstore.Checkpoint, error) { return at, nil })
}

func (d *racingDatabase) InTx(ctx context.Context, name string, do func(*racingTx, eventstore.Checkpoint) (eventstore.Checkpoint, error)) error {
	for {
		before, _ := d.Load(ctx, name)
		var tx racingTx
		after, err := do(&tx, before)
		if err != nil || d.commit(name, before, after, &tx) {
			return err
		}
	}
}

func (d *racingDatabase) commit(name string, before, after eventstore.Checkpoint, tx *racingTx) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.at[name] != before {
		return false
	}
	d.at[name] = after
	d.applied = append(d.applied, tx.added...)
	return true
}
