package eventsrc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/bookkeeping"
	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/base/quickjson"
)

// SnapshotStorage stores snapshots. SnapshotsOn and MemorySnapshots return one. The methods are safe for concurrent use.
type SnapshotStorage interface {
	// Store stores a snapshot under a name. Then it deletes older snapshots of this name, but not the newest ones, as many as
	// keep says with the new one. If keep is 1, no other snapshot is left. Otherwise some more may be left.
	Store(ctx context.Context, name string, s Snapshot, keep int) error
	// Snapshots returns the snapshots of a name. The one that was stored last comes first. If a snapshot cannot be decoded,
	// its error is followed by the older ones.
	Snapshots(ctx context.Context, name string) iter.Seq2[Snapshot, error]
}

// Snapshot has the values that a view has computed from the first events of a stream.
type Snapshot struct {
	// Sequence, Event and Time are the number, the id and the time of the last event that is included. A snapshot without
	// this event in the stream is not used: the events were deleted, or an old backup was restored.
	Sequence int64     `json:"sequence"`
	Event    uuid.UUID `json:"event"`
	Time     time.Time `json:"time"`
	// Version has ViewConfig.Version and checksums of the type of the values and of the event types.
	Version string `json:"version"`
	// Values has the values by the key of the view. Without ViewConfig.Keys, the key is "".
	Values map[string]SnapshotValue `json:"values"`
}

// SnapshotValue is a value in a snapshot.
type SnapshotValue struct {
	Value   json.RawMessage `json:"value,omitempty"`
	Deleted bool            `json:"deleted,omitempty"` // an event has deleted the value
	// Sequence and Time are those of the last event that has changed the value.
	Sequence int64     `json:"sequence"`
	Time     time.Time `json:"time"`
}

// keptSnapshots is how many snapshots of a stream a view keeps. The older ones make View.At and View.History faster.
const keptSnapshots = 10

// SnapshotsOn returns a storage for snapshots on an EventStore server or cluster. The snapshots of the view Account of the
// stream account-7 are in the stream account_Account_snapshot-7.
func SnapshotsOn(client *eventstore.Client, opts ...eventstore.CallOption) SnapshotStorage {
	if client == nil {
		panic("eventsrc: the client is nil")
	}
	return clientSnapshots{client, eventstore.Options(append(slices.Clone(opts), eventstore.RequireLeader(true))...)}
}

type clientSnapshots struct {
	client *eventstore.Client
	calls  eventstore.CallOption
}

func (c clientSnapshots) Store(ctx context.Context, name string, s Snapshot, keep int) error {
	written, err := c.client.AppendOne(ctx, name, eventstore.Any, eventstore.JSONEvent("snapshot", s), c.calls)
	if err == nil && keep == 1 && written.First > 0 {
		err = c.client.TruncateBefore(ctx, name, int64(written.First), c.calls)
	}
	if err == nil && int64(written.First)%int64(keep) == 0 {
		bookkeeping.Limit(ctx, c.client, name, int64(max(keep, keptSnapshots)), c.calls) // the server deletes the others
	}
	return err
}

func (c clientSnapshots) Snapshots(ctx context.Context, name string) iter.Seq2[Snapshot, error] {
	return func(yield func(Snapshot, error) bool) {
		// Nearly always, only the last one is needed.
		e, err := c.client.ReadEvent(ctx, name, eventstore.End, c.calls)
		if !c.yield(e, err, yield) {
			return
		}
		before := eventstore.After(e.Event.Number) // a backward read begins before this event
		for e, err := range c.client.ReadStream(ctx, name, before, c.calls, eventstore.Backward()) {
			if !c.yield(e, err, yield) {
				return
			}
		}
	}
}

// yield yields the snapshot of an event. It returns false after the last one.
func (clientSnapshots) yield(e eventstore.ResolvedEvent, err error, yield func(Snapshot, error) bool) bool {
	if errors.Is(err, eventstore.ErrStreamNotFound) || errors.Is(err, eventstore.ErrEventNotFound) {
		return false
	}
	if err != nil {
		yield(Snapshot{}, err)
		return false
	}
	s, err := decodeSnapshot(e.Event.Data)
	if err != nil {
		err = fmt.Errorf("decode the snapshot %d@%s: %w", e.Event.Number, e.Event.Stream, err)
	}
	return yield(s, err)
}

var decodeSnapshot = quickjson.For[Snapshot]()

// MemorySnapshots returns a storage for snapshots in the memory of the process, for tests and examples.
func MemorySnapshots() SnapshotStorage { return &memorySnapshots{byName: make(map[string][]Snapshot)} }

type memorySnapshots struct {
	mu     sync.Mutex
	byName map[string][]Snapshot // the newest last
}

func (m *memorySnapshots) Store(ctx context.Context, name string, s Snapshot, keep int) error {
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.byName[name]
	m.byName[name] = append(slices.Clone(all[max(0, len(all)+1-keep):]), s)
	return nil
}

func (m *memorySnapshots) Snapshots(_ context.Context, name string) iter.Seq2[Snapshot, error] {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.byName[name]
	return func(yield func(Snapshot, error) bool) {
		for _, s := range slices.Backward(all) {
			if !yield(s, nil) {
				return
			}
		}
	}
}
