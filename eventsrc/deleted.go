package eventsrc

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/engine"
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
	d, err := v.deletionOf(ctx, key)
	return d.isDeleted, err
}

// deletion says how far the deletion of an aggregate has come.
type deletion struct {
	isDeleted      bool
	truncateBefore int64 // the number of the closing event if earlier events remain, and otherwise 0
}

// deletionOf returns the deletion of an aggregate, once a failover cannot undo it.
func (v *viewCore) deletionOf(ctx context.Context, key string) (deletion, error) {
	d, err := v.readDeletion(ctx, key)
	if err == nil && d.isDeleted {
		err = engine.AwaitStandbys(ctx, v.stream.engine.Streams) // the call that deleted it may have stopped waiting
	}
	if err != nil {
		return deletion{}, v.wrapError("read", key, err)
	}
	return d, nil
}

func (v *viewCore) readDeletion(ctx context.Context, key string) (deletion, error) {
	if err := checkKey(v.streamKey(key)); err != nil {
		return deletion{}, err
	}

	name := v.stream.name(v.streamKey(key))
	head, err := v.stream.engine.Streams.ReadPage(ctx, name, 0, keptEvents)
	switch {
	case errors.Is(err, eventstore.ErrStreamDeleted):
		return deletion{isDeleted: true}, nil
	case err != nil || head.Last < 0:
		return deletion{}, err
	case len(head.Events) == 0:
		isDeleted, err := v.stream.isDeletedWithoutTombstone(ctx, name)
		return deletion{isDeleted: isDeleted}, err
	}

	found, last := tombstoneIn(&head), head.Last
	if !head.End {
		for e, err := range engine.Events(ctx, v.stream.engine.Streams, name, v.searchStart(ctx, key, last)) {
			if err != nil {
				return deletion{}, err
			}

			last = e.Original().Number
			if e.Original().Type == tombstone.Type {
				found = last
			}
		}
	}

	isReopened := v.cfg.AllowTruncated && found < last
	if found < 0 || isReopened {
		return deletion{}, nil
	}
	if closing := found - 1; head.Events[0].Original().Number < closing {
		return deletion{isDeleted: true, truncateBefore: closing}, nil
	}
	return deletion{isDeleted: true}, nil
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
