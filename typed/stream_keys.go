package typed

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/history"
	"github.com/goeventstore/eventstore/internal/base/parallel"
)

// StreamKeys returns a key store that keeps each key in a stream: the key of person 7 is the last event of <prefix>-7.
// By default, every user can read these streams and can therefore decrypt the data. Use a prefix that starts with $ to
// restrict them to administrators.
//
// In a cluster, all calls go to the leader regardless of the client's node preference, because a follower may not have
// seen a key or its erasure yet. Give the key store its own client if your other reads should stay on a follower.
//
// Erase appends an event and truncates the stream before it. Because the stream still shows that there was a key, data
// whose key never existed can be told apart, and produces [ErrKeyMissing]. An erased key remains in $all and on disk
// until a scavenge removes it; see docs/how-to/personal-data.md, "Remove erased keys from disk".
//
// Do not give these streams a $maxAge. It counts from the creation of a key, so it also erases recent data, and an
// expired key stays on disk.
//
// Do not hard-delete one either. Its key then counts as erased, but the person can never get another one: Key fails
// with [eventstore.ErrArgument], and so does each new event with their data, until you give them another ID.
func StreamKeys(c *eventstore.Client, prefix string) Keys { return &streamKeys{c, prefix} }

type streamKeys struct {
	client *eventstore.Client
	prefix string
}

// These are the event types in the stream that stores a person's encryption key.
const (
	typeKey = "personal-key"
	// typeErased marks a key as erased. We need such an event because the server never removes a stream's last event
	// from disk. With this one at the end, the event that holds the key can really be deleted.
	typeErased = "personal-key-erased"
)

// atLeader sends a request to the cluster's leader, because a follower may not have seen a key or its erasure yet.
var atLeader = eventstore.RequireLeader(true)

func (s *streamKeys) stream(person string) string { return s.prefix + "-" + person }

// last returns the newest event in the stream that stores a person's encryption key, or nil if there is none.
func (s *streamKeys) last(ctx context.Context, person string) (last *eventstore.Event, exists bool, err error) {
	e, err := s.client.LastEvent(ctx, s.stream(person), eventstore.RawLinks(), atLeader)
	switch {
	case errors.Is(err, eventstore.ErrStreamNotFound):
		return nil, false, nil
	case errors.Is(err, eventstore.ErrEventNotFound) || errors.Is(err, eventstore.ErrStreamDeleted):
		return nil, true, nil // the stream was emptied or hard-deleted, which counts as erasing its key
	case err != nil:
		return nil, false, err
	case e.Event.Type != typeErased && (e.Event.Type != typeKey || len(e.Event.Data) != len(Key{})):
		return nil, false, fmt.Errorf("the last event of stream %q is not a key: choose a prefix that no other streams use",
			s.stream(person))
	}
	return e.Event, true, nil
}

// lastIfEverExisted returns the newest event, if any, of the stream that holds a person's encryption key. exists is
// true even if the stream was deleted, so that callers can tell an erased key from one that never existed.
func (s *streamKeys) lastIfEverExisted(ctx context.Context, person string) (last *eventstore.Event, exists bool, err error) {
	if last, exists, err = s.last(ctx, person); exists || err != nil {
		return last, exists, err
	}

	// A soft-deleted stream reads as not found. Only its metadata shows that it once existed.
	m, err := s.client.Metadata(ctx, s.stream(person), atLeader)
	return nil, m.SoftDeleted(), err
}

func (s *streamKeys) Key(ctx context.Context, person string) (Key, error) {
	for {
		k, err := s.findOrCreate(ctx, person)
		if errors.Is(err, eventstore.ErrStreamDeleted) {
			// Do not wrap err, or the caller would conclude that its own stream was deleted.
			return Key{}, fmt.Errorf("%w: stream %q was hard-deleted, so it can never hold a key again: give the person another ID",
				eventstore.ErrArgument, s.stream(person))
		}
		if !errors.Is(err, errReadAgain) {
			return k, err
		}
	}
}

// errReadAgain asks for a retry, because the event stream that stores a person's key has changed since it was read.
var errReadAgain = errors.New("the key stream has changed")

func (s *streamKeys) findOrCreate(ctx context.Context, person string) (Key, error) {
	stream, expected := s.stream(person), eventstore.NoStream
	e, exists, err := s.last(ctx, person)
	switch {
	case e != nil && e.Type == typeKey:
		return Key(e.Data), nil
	case e != nil:
		expected = e.Version()
	case exists:
		// The stream exists, but its events have all expired or been truncated. Appending the new key still requires
		// the stream's current version, so look that up. The lookup fails if the stream was hard-deleted.
		expected, err = s.versionOfEmpty(ctx, stream)
	}
	if err != nil {
		return Key{}, err
	}

	k := NewKey()
	written, err := s.client.AppendOne(ctx, stream, expected, eventstore.EventData{Type: typeKey, Data: k[:]}, atLeader)
	switch {
	case errors.Is(err, eventstore.ErrWrongExpectedVersion):
		// Another process may have just created a key. Read again and use that one, instead of replacing it with ours.
		return Key{}, errReadAgain
	case err != nil:
		return Key{}, err
	case !exists && written.Last > 0:
		// Our append has revived a soft-deleted stream. For a moment, reads still report it as deleted and the new key
		// would look erased, so wait until the stream is readable.
		history.AwaitReadable(ctx, s.client, stream, atLeader)
		return Key{}, errReadAgain
	}
	return k, nil
}

// versionOfEmpty returns the expected version for appending to a stream whose events all expired or were truncated.
func (s *streamKeys) versionOfEmpty(ctx context.Context, stream string) (eventstore.ExpectedVersion, error) {
	// Read the metadata before the stream. Otherwise, a concurrent append and truncation between the two reads could
	// make the stream seem truncated beyond its end, which we would report as an error below.
	m, err := s.client.Metadata(ctx, stream, atLeader)
	if err != nil {
		return 0, err
	}

	page, err := s.client.ReadPage(ctx, stream, eventstore.End, 1, eventstore.Backward(), eventstore.RawLinks(), atLeader)
	switch {
	case len(page.Events) > 0 || errors.Is(err, eventstore.ErrStreamNotFound):
		return 0, errReadAgain
	case err != nil:
		return 0, err
	case m.TruncateBefore > page.Last+1:
		return 0, fmt.Errorf("the metadata of stream %q would hide a new key: set its $tb to %d", stream, page.Last+1)
	}
	return page.Version(), nil
}

func (s *streamKeys) Find(ctx context.Context, person string) (k Key, found bool, err error) {
	if call := keyCallOf(ctx); call != nil && call.hasID {
		return s.findID(ctx, person, call)
	}

	e, _, err := s.last(ctx, person)
	if err != nil || e == nil || e.Type != typeKey {
		return k, false, err
	}
	return Key(e.Data), true, nil
}

// findID returns the person's newest key, and reports to call whether the key that it wants was ever stored here.
func (s *streamKeys) findID(ctx context.Context, person string, call *keyCall) (k Key, found bool, err error) {
	e, exists, err := s.lastIfEverExisted(ctx, person)
	if err != nil {
		return k, false, err
	}

	found = e != nil && e.Type == typeKey
	if found {
		k = Key(e.Data)
	}
	// If the current key is event 0, it is the only key that this person has ever had here. A key with any other ID was
	// then never stored here, as opposed to erased.
	hasOnlyOtherKey := found && e.Number == 0 && k.id() != call.id
	var missing error
	if !exists || hasOnlyOtherKey {
		// The requested key was never stored here, so report an error instead of treating its data as erased.
		missing = fmt.Errorf("%w: stream %q never contained it: "+
			"use the same prefix as the writer, or copy the key streams to this server",
			ErrKeyMissing, s.stream(person))
	}
	call.ReportMissing(missing)
	return k, found, nil
}

func (s *streamKeys) Erase(ctx context.Context, person string) error {
	defer erasure.Record()

	err := s.erase(ctx, person)
	if errors.Is(err, eventstore.ErrStreamDeleted) { // the key is gone for good
		return nil
	}
	return err
}

// erase appends an event that marks a person's key as erased, and truncates the stream before that event.
func (s *streamKeys) erase(ctx context.Context, person string) error {
	var (
		last             *eventstore.Event
		exists           bool
		metadata         eventstore.StreamMetadata
		err, metadataErr error
	)
	parallel.Both(
		func() { last, exists, err = s.lastIfEverExisted(ctx, person) },
		func() { metadata, metadataErr = s.client.Metadata(ctx, s.stream(person), atLeader) },
	)
	if err != nil {
		return err
	}

	// If the stream seems not to exist, confirm that with a write. Our read may have come from an outdated node that is
	// cut off from the cluster, and we would leave the key unerased. Such a node cannot complete a write.
	if !exists {
		// Append zero events, so that the check does not create the stream. If it did, readers would think that this
		// person once had a key that was erased.
		_, err := s.client.Append(ctx, s.stream(person), eventstore.NoStream, nil, atLeader)
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}
	}

	// Append the erasure marker even if the key already looks erased, because a stale read may have missed a newer key.
	w, err := s.client.AppendOne(ctx, s.stream(person), eventstore.Any, eventstore.EventData{Type: typeErased}, atLeader)
	if err != nil {
		return err
	}

	// Usually the metadata has not changed, so one request is enough. TruncateBefore would read it and the stream again.
	if last != nil && metadataErr == nil && metadata.TruncateBefore < int64(w.Last) {
		metadata.TruncateBefore = int64(w.Last)
		_, err := s.client.SetMetadata(ctx, s.stream(person), metadata.Version, metadata, atLeader)
		if !errors.Is(err, eventstore.ErrWrongExpectedVersion) {
			return err
		}
	}

	// If the stream may have been deleted, wait until our append has brought it back. We cannot truncate it sooner.
	if last == nil {
		history.AwaitReadable(ctx, s.client, s.stream(person), atLeader)
	}
	return s.client.TruncateBefore(ctx, s.stream(person), int64(w.Last), atLeader)
}
