// Package boltstorage stores the events and snapshots of package [eventsrc] in a bbolt database file, for programs that
// do not need a server. Only one process can open the file at a time.
//
//	db, err := bbolt.Open("bank.db", 0o600, nil)
//	storage, err := boltstorage.New(db, "bank")
//	stream := eventsrc.NewStream(storage, "account", accountEvents)
//	accounts := eventsrc.NewView(stream, eventsrc.ViewConfig[AccountEvent, Account]{Evolve: evolve})
//
// For streams with thousands of events, the same storage can serve as [eventsrc.ViewConfig.Snapshots].
//
// Every append is synced to disk before it returns. If you set [bbolt.Options.NoSync], a crash can lose events or
// corrupt the file.
package boltstorage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/google/uuid"
	"go.etcd.io/bbolt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/eventsrc"
	"github.com/goeventstore/eventstore/eventsrc/internal/dbstorage"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/pause"
)

// Storage implements [eventsrc.MultiAppender], [eventsrc.Rewriter], [eventsrc.Lister] and [eventsrc.SnapshotStorage].
// It is safe for concurrent use.
//
// Because bbolt allows one writer at a time, methods that write wait for any other write transaction until their
// context is done. Calling them inside a transaction on the same database would deadlock. Once a commit has begun, it
// is not interrupted.
//
// Each stream is a bucket nested in the storage's bucket. Its keys are 8-byte big-endian event numbers, and its
// sequence is the number of the next event. Snapshots are stored as events, in a stream with the snapshot's name.
type Storage struct {
	db     *bbolt.DB
	bucket []byte
	// beginSlot lets only one goroutine at a time wait for bbolt's write lock. That wait cannot be interrupted, so
	// without the limit, each canceled call would leave a blocked goroutine behind.
	beginSlot chan struct{}

	mu      sync.Mutex
	changed map[string]chan struct{} // closed and removed on append, to wake the stream's subscribers
}

var (
	_ eventsrc.MultiAppender   = (*Storage)(nil)
	_ eventsrc.Rewriter        = (*Storage)(nil)
	_ eventsrc.Lister          = (*Storage)(nil)
	_ eventsrc.SnapshotStorage = (*Storage)(nil)
)

// New returns a storage that uses the given bucket of db, and creates the bucket if necessary. Do not use the bucket
// for anything else, and close the database only after all calls have returned. If the database is read-only, the
// bucket must already exist, and writes fail.
func New(db *bbolt.DB, bucket string) (*Storage, error) {
	if db == nil {
		return nil, fmt.Errorf("boltstorage: %w: the database is nil", eventstore.ErrArgument)
	}

	s := &Storage{db: db, bucket: []byte(bucket), beginSlot: make(chan struct{}, 1), changed: make(map[string]chan struct{})}
	var err error
	if db.IsReadOnly() {
		err = db.View(func(tx *bbolt.Tx) error {
			if tx.Bucket(s.bucket) == nil {
				return errors.New("it does not exist, and the database is read-only")
			}
			return nil
		})
	} else {
		err = db.Update(func(tx *bbolt.Tx) error {
			_, err := tx.CreateBucketIfNotExists(s.bucket)
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("boltstorage: create bucket %q: %w", bucket, err)
	}
	return s, nil
}

// Append implements eventsrc.Storage.
func (s *Storage) Append(
	ctx context.Context, stream string, expected eventstore.ExpectedVersion, events []eventstore.EventData,
) (written eventstore.WriteResult, err error) {
	events, err = dbstorage.Prepare(events)
	if err != nil {
		return written, err
	}

	err = s.update(ctx, stream, func(streams, b *bbolt.Bucket) error {
		first := nextNumber(b)
		if after := int64(expected) + 1; expected != eventstore.Any && after != first {
			if has(b, after, events) {
				written = dbstorage.Written(after, events)
				return nil
			}
			actual := eventstore.ExpectedVersion(first - 1)
			return &eventstore.WrongExpectedVersionError{Stream: stream, Expected: expected, Actual: actual}
		}

		written = dbstorage.Written(first, events)
		if len(events) == 0 { // create no bucket, or the empty stream would appear in listings
			return nil
		}
		return put(streams, stream, events)
	})
	if err != nil {
		return eventstore.WriteResult{}, err
	}

	s.notify(stream)
	return written, nil
}

// AppendStreams implements eventsrc.MultiAppender.
func (s *Storage) AppendStreams(
	ctx context.Context, appends []eventstore.StreamAppend,
) (results []eventstore.WriteResult, err error) {
	appends, err = dbstorage.PrepareStreams(appends, dbstorage.Prepare)
	if err != nil || len(appends) == 0 {
		return nil, err
	}

	err = s.update(ctx, appends[0].Stream, func(streams, _ *bbolt.Bucket) (err error) {
		last := func(stream string) int64 { return nextNumber(streams.Bucket([]byte(stream))) - 1 }
		results, err = engine.CheckVersions(appends, last)

		for _, a := range appends {
			if err == nil && len(a.Events) > 0 {
				err = put(streams, a.Stream, a.Events)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, a := range appends {
		s.notify(a.Stream)
	}
	return results, nil
}

// put appends events to the end of a stream, and creates the stream's bucket if necessary.
func put(streams *bbolt.Bucket, stream string, events []eventstore.EventData) error {
	b, err := streams.CreateBucketIfNotExists([]byte(stream))
	if err != nil {
		return err
	}
	b.FillPercent = 0.9 // keys are added in ascending order, so pages need no room for inserts

	first, now := nextNumber(b), time.Now()
	for i, e := range events {
		if err := b.Put(key(first+int64(i)), encode(e, now)); err != nil {
			return err
		}
	}
	return b.SetSequence(uint64(first) + uint64(len(events)))
}

// notify wakes up the calls of Follow for a stream.
func (s *Storage) notify(stream string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if changed := s.changed[stream]; changed != nil {
		close(changed)
		delete(s.changed, stream)
	}
}

// has reports whether events with the same IDs are already stored in b, starting at event number first.
func has(b *bbolt.Bucket, first int64, events []eventstore.EventData) bool {
	if b == nil || first < 0 || len(events) == 0 {
		return false
	}
	for i, e := range events {
		record := b.Get(key(first + int64(i)))
		if len(record) < recordStart || uuid.UUID(record[10:recordStart]) != e.ID {
			return false
		}
	}
	return true
}

// ReadPage implements eventsrc.Storage.
func (s *Storage) ReadPage(ctx context.Context, stream string, from int64, count int) (eventstore.Page, error) {
	page := dbstorage.Page(stream, from, -1, nil)
	if ctx.Err() != nil {
		return page, pause.ContextError(ctx, nil)
	}

	err := s.db.View(func(tx *bbolt.Tx) error {
		_, b, err := s.buckets(tx, stream)
		if err != nil || b == nil {
			return err
		}

		var events []eventstore.ResolvedEvent
		bytes, c := 0, b.Cursor()
		for k, record := c.Seek(key(max(from, 0))); k != nil && len(events) < count && bytes < dbstorage.PageBytes; k, record = c.Next() {
			e, err := decode(stream, int64(binary.BigEndian.Uint64(k)), record)
			if err != nil {
				return err
			}
			events = append(events, eventstore.ResolvedEvent{Event: e})
			bytes += len(record)
		}

		page = dbstorage.Page(stream, from, nextNumber(b)-1, events)
		return nil
	})
	return page, err
}

// pollInterval is how often Follow polls for new events. Polling is needed because another Storage on the same bucket
// does not notify us of its appends.
const pollInterval = time.Second

// Follow implements [eventsrc.Storage]. It delivers events appended through s immediately, and events appended through
// another Storage for the same bucket within a second.
func (s *Storage) Follow(ctx context.Context, stream string, from int64) iter.Seq2[eventstore.ResolvedEvent, error] {
	return func(yield func(eventstore.ResolvedEvent, error) bool) {
		for {
			changed := s.nextChange(stream) // before the read, so that no event is missed
			page, err := s.ReadPage(ctx, stream, from, eventstore.MaxPageSize)
			if err != nil {
				yield(eventstore.ResolvedEvent{}, err)
				return
			}

			for _, e := range page.Events {
				if ctx.Err() != nil {
					break // the next ReadPage returns the error
				}
				if !yield(e, nil) {
					return
				}
				from = e.Event.Number + 1
			}
			if !page.End {
				continue
			}

			select {
			case <-ctx.Done(): // the next iteration's ReadPage call returns the context's error
			case <-changed:
			case <-time.After(pollInterval):
			}
		}
	}
}

// nextChange returns a channel that the next Append to a stream closes.
func (s *Storage) nextChange(stream string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed[stream] == nil {
		s.changed[stream] = make(chan struct{})
	}
	return s.changed[stream]
}

// TruncateBefore implements [eventsrc.Storage]. The database reuses the space, but the file does not shrink.
func (s *Storage) TruncateBefore(ctx context.Context, stream string, number int64) error {
	return s.update(ctx, stream, func(_, b *bbolt.Bucket) error {
		if b == nil {
			return nil
		}
		first, _ := b.Cursor().First()
		if first == nil {
			return nil
		}

		for n := int64(binary.BigEndian.Uint64(first)); n < min(number, nextNumber(b)); n++ {
			if err := b.Delete(key(n)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Rewrite implements [eventsrc.Rewriter]. The old content remains in the file's free pages until they are reused.
func (s *Storage) Rewrite(ctx context.Context, old eventstore.Event, next eventstore.EventData) error {
	changed, err := dbstorage.Prepare([]eventstore.EventData{next})
	if err != nil {
		return err
	}

	return s.update(ctx, old.Stream, func(_, b *bbolt.Bucket) error {
		if b == nil || old.Number < 0 {
			return eventsrc.ErrOtherEvent
		}
		record := b.Get(key(old.Number))
		if record == nil {
			return eventsrc.ErrOtherEvent
		}

		stored, err := decode(old.Stream, old.Number, record)
		if err != nil {
			return err
		}
		if !eventsrc.IsSameEvent(stored, &old) {
			return eventsrc.ErrOtherEvent
		}
		return b.Put(key(old.Number), encode(changed[0], stored.Created))
	})
}

// Store implements eventsrc.SnapshotStorage.
func (s *Storage) Store(ctx context.Context, name string, snapshot eventsrc.Snapshot, keep int) error {
	return dbstorage.StoreSnapshot(ctx, s, name, snapshot, keep)
}

// Snapshots implements eventsrc.SnapshotStorage.
func (s *Storage) Snapshots(ctx context.Context, name string) iter.Seq2[eventsrc.Snapshot, error] {
	return dbstorage.Snapshots(ctx, s, name)
}

// update calls f in a write transaction, and commits if f succeeds. f receives the bucket of all streams and the given
// stream's bucket, which is nil if the stream has never had events.
func (s *Storage) update(ctx context.Context, stream string, f func(streams, b *bbolt.Bucket) error) error {
	if ctx.Err() != nil {
		return pause.ContextError(ctx, nil)
	}

	tx, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if ctx.Err() != nil { // ctx may have been canceled during the wait for the write lock
		return pause.ContextError(ctx, nil)
	}

	streams, b, err := s.buckets(tx, stream)
	if err != nil {
		return err
	}
	if err := f(streams, b); err != nil {
		return err
	}

	// If the commit fails, for example with a disk error, bbolt does not say whether the changes reached the file.
	if err := tx.Commit(); err != nil {
		return &eventstore.OpError{Op: "commit", Stream: stream, Unknown: true, Err: err}
	}
	return nil
}

// begin starts a write transaction, or gives up when ctx is done.
func (s *Storage) begin(ctx context.Context) (*bbolt.Tx, error) {
	select {
	case s.beginSlot <- struct{}{}:
	case <-ctx.Done():
		return nil, pause.ContextError(ctx, nil)
	}

	// bbolt's wait for the write lock cannot be interrupted, so a goroutine does the waiting. If ctx is done first, the
	// goroutine stays until it gets the lock, and then rolls back.
	type result struct {
		tx  *bbolt.Tx
		err error
	}
	started := make(chan result) // unbuffered, or a transaction sent after we give up would stay open forever
	go func() {
		defer func() { <-s.beginSlot }()
		tx, err := s.db.Begin(true)
		select {
		case started <- result{tx, err}:
		case <-ctx.Done():
			if err == nil {
				_ = tx.Rollback()
			}
		}
	}()
	select {
	case r := <-started:
		return r.tx, r.err
	case <-ctx.Done():
		return nil, pause.ContextError(ctx, nil)
	}
}

// buckets returns the parent bucket of all streams, and the given stream's bucket. b is nil if the stream has never
// had events.
func (s *Storage) buckets(tx *bbolt.Tx, stream string) (streams, b *bbolt.Bucket, err error) {
	if streams = tx.Bucket(s.bucket); streams == nil {
		return nil, nil, fmt.Errorf("bucket %q does not exist", s.bucket)
	}
	return streams, streams.Bucket([]byte(stream)), nil
}

// nextNumber returns the number of the next event of a stream.
func nextNumber(b *bbolt.Bucket) int64 {
	if b == nil {
		return 0
	}
	return int64(b.Sequence())
}

func key(number int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(number)) }
