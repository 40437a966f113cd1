package eventsrc

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/app/erasure"
	"github.com/goeventstore/eventstore/internal/app/tombstone"
)

// IsDeleted reports whether the aggregate was deleted, by [View.Delete] or with its whole stream. Ask it after
// [ErrTruncated], which a live aggregate that has lost events gives too.
//
// An event behind the tombstone, as from [Stream.Insert], opens the aggregate again only for a view with
// [ViewConfig.AllowTruncated]. If the stream's MaxAge has removed the tombstone, the aggregate has merely lost its
// events.
func (v *View[E, A]) IsDeleted(ctx context.Context, key string) (bool, error) {
	return v.core.IsDeleted(ctx, key)
}

func (v *viewCore) IsDeleted(ctx context.Context, key string) (bool, error) {
	d, err := v.deletionOf(ctx, key, keptEvents)
	return d.isDeleted, err
}

// deletion says how far the deletion of an aggregate has come.
type deletion struct {
	isDeleted      bool
	truncateBefore int64 // the number of the closing event if earlier events remain, and otherwise 0
	// withoutErasure is the end of a live aggregate if the search has read all its events, and none is an erasure.
	// Otherwise it is nil.
	withoutErasure *engine.Watermark
}

// deletionOf returns the deletion of an aggregate, once a failover cannot undo it. Its first read asks for count
// events, at least keptEvents.
func (v *viewCore) deletionOf(ctx context.Context, key string, count int) (deletion, error) {
	d, err := v.readDeletion(ctx, key, count)
	if err == nil && d.isDeleted {
		err = engine.AwaitStandbys(ctx, v.stream.engine.Streams) // the call that deleted it may have stopped waiting
	}
	if err != nil {
		return deletion{}, v.wrapError("read", key, err)
	}
	return d, nil
}

func (v *viewCore) readDeletion(ctx context.Context, key string, count int) (deletion, error) {
	if err := checkKey(v.streamKey(key)); err != nil {
		return deletion{}, err
	}

	name := v.stream.name(v.streamKey(key))
	connection := v.stream.engine.Streams.Connection()
	head, err := v.stream.engine.Streams.ReadPage(ctx, name, 0, count)
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return deletion{isDeleted: true}, nil
	case err != nil || head.Last < 0:
		return deletion{}, err
	case len(head.Events) == 0:
		isDeleted, err := v.stream.isDeletedWithoutTombstone(ctx, name)
		return deletion{isDeleted: isDeleted}, err
	}

	found, err := v.searchTombstone(ctx, key, &head)
	if err != nil {
		return deletion{}, err
	}

	isReopened := v.cfg.AllowTruncated && found.tombstone < max(found.last, head.Last)
	isLive := found.tombstone < 0 || isReopened
	closing := found.tombstone - 1
	switch {
	case isLive && found.mayHaveErasure:
		return deletion{}, nil
	case isLive:
		return deletion{withoutErasure: &engine.Watermark{Last: found.last, Connection: connection}}, nil
	case head.Events[0].Original().Number < closing:
		return deletion{isDeleted: true, truncateBefore: closing}, nil
	}
	return deletion{isDeleted: true}, nil
}

// tombstoneSearch is what a search has found in a stream.
type tombstoneSearch struct {
	tombstone      int64 // the number of the last one, or -1
	last           int64 // the number of the last event that it has read
	mayHaveErasure bool  // the search has met an erasure, or has left out events
}

func (s *tombstoneSearch) add(e *eventstore.Event) {
	s.last = e.Number
	s.mayHaveErasure = s.mayHaveErasure || erasure.Marked(e.Metadata) != ""
	if e.Type == tombstone.Type {
		s.tombstone = e.Number
	}
}

// searchTombstone searches the first page of a stream, which must have events, and then the rest.
func (v *viewCore) searchTombstone(ctx context.Context, key string, head *eventstore.Page) (tombstoneSearch, error) {
	found := tombstoneSearch{tombstone: -1}
	for i := range head.Events {
		found.add(head.Events[i].Original())
	}
	if head.End {
		return found, nil
	}

	next := head.Events[len(head.Events)-1].Original().Number + 1
	start := max(v.searchStart(ctx, key, head.Last), next)
	found.mayHaveErasure = found.mayHaveErasure || start > next

	for e, err := range engine.Events(ctx, v.stream.engine.Streams, v.stream.name(v.streamKey(key)), start) {
		if err != nil {
			return found, err
		}
		found.add(e.Original())
	}
	return found, nil
}

// searchStart returns the number from which to look for the tombstone of a deletion that has not truncated its stream
// yet. That need not be the last event, because an unconditional append can follow it.
func (v *viewCore) searchStart(ctx context.Context, key string, last int64) int64 {
	if v.cfg.AllowTruncated { // a later event has opened the aggregate again
		return last
	}

	// This view computes no state beyond a tombstone, so there is none among the events of a state that it has.
	var known int64
	if en := v.cache.Get(v.streamKey(key)); en != nil {
		known = en.Last
	}
	if v.cfg.Snapshots != nil && last-known > engine.PageSize {
		stored, _ := v.Get(ctx, key, Stored()) // without a snapshot, the search only takes longer
		known = max(known, stored.Sequence)
	}
	return max(min(known, last), 0)
}

// tombstoneIn returns the number of the last tombstone of a page, or -1.
func tombstoneIn(page *eventstore.Page) int64 {
	for _, e := range slices.Backward(page.Events) {
		if e.Original().Type == tombstone.Type {
			return e.Original().Number
		}
	}
	return -1
}

// isDeletedWithoutTombstone reports whether a stream that has had events and has none left was deleted, by
// Client.Delete or by an earlier release. On a server, a stream whose events have expired was not.
func (s *streamCore) isDeletedWithoutTombstone(ctx context.Context, name string) (bool, error) {
	page, locations, err := locate(ctx, s.engine.Streams, name)
	if err != nil || len(page.Events) > 0 {
		return false, err
	}

	for _, at := range locations {
		server, isServer := at.storage.(clientStorage)
		if !isServer {
			continue
		}
		if isAlive, err := server.isAlive(ctx, at.stream, page.Last); isAlive || err != nil {
			return false, err
		}
	}
	return true, nil
}

// deletedKey is the key of the stream metadata with which earlier releases have marked a deletion by truncation. Its
// value is the number of the last event.
const deletedKey = "eventsrcDeleted"

// isAlive reports whether this server has the stream that a read has found without events at the version last, and that
// stream was not deleted.
func (s clientStorage) isAlive(ctx context.Context, stream string, last int64) (bool, error) {
	page, err := s.ReadPage(ctx, stream, 0, 1)
	switch {
	case err != nil:
		return false, err
	case page.Last > last: // it has just got an event
		return true, nil
	case page.Last < last || len(page.Events) > 0: // the read has found it in the other storage of a Join
		return false, nil
	}

	exists, err := s.Client.StreamExists(ctx, stream, s.Calls)
	if err != nil || !exists {
		return false, err
	}

	m, err := s.Client.Metadata(ctx, stream, s.Calls)
	if errors.Is(err, eventstore.ErrAccessDenied) { // such a user cannot have truncated it either
		return true, nil
	}
	return string(m.Custom[deletedKey]) != strconv.FormatInt(last, 10), err
}
