package history

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/messages"
)

// End returns the last valid checkpoint, with which a reader compares a checkpoint that it has not verified yet. Unlike
// the last event of a read, it accounts for deleted events and for the records that $all hides.
func (s Stream) End(ctx context.Context, unverified eventstore.Checkpoint) (eventstore.Checkpoint, error) {
	if s.isAll() {
		return endOfLog(ctx, s.Client, unverified, s.Options)
	}

	page, err := s.Client.ReadPage(ctx, s.Name, eventstore.End, 1, s.options(eventstore.RawLinks(), eventstore.Backward())...)
	// Not an error here: page.Last is still valid, and tells us where a deleted stream ended.
	if errors.Is(err, eventstore.ErrStreamNotFound) {
		err = nil
	}
	return eventstore.At(page.Last + 1), err
}

// IsBeyond reports whether a checkpoint is after an event that does not exist. confirmed is the end that the server
// named when it confirmed the subscription. The checkpoint At(n) of a stream is valid before event n exists.
func (s Stream) IsBeyond(ctx context.Context, at, confirmed eventstore.Checkpoint) (bool, error) {
	switch {
	case !ordering.Before(confirmed, at):
		return false, nil
	// The checkpoint claims to follow an event that lies past the reported end, so that event does not exist. Don't
	// conclude this for $all over gRPC, where the reported end can be too early.
	case at.Exclusive() && (!s.isAll() || private.Session(s.Client).Protocol().RecordPositions):
		return true, nil // for example, the checkpoint is "after event 7" but the last event is number 5
	case !s.isAll():
		return false, nil
	}
	// A checkpoint in $all is an offset in the server's log. It can be past the last event and still be valid, such as
	// the offset where the next event will go. So compare it with the real end of the log.
	end, err := s.End(ctx, at)
	return err == nil && ordering.Before(end, at), err
}

// endOfLog returns the highest checkpoint that is valid in $all, the server's global log.
func endOfLog(
	ctx context.Context, c *eventstore.Client, unverified eventstore.Checkpoint, opts []eventstore.CallOption,
) (eventstore.Checkpoint, error) {
	// Ask where the log ends by reading forward from (-1, -1), which means "the end". Only a raw request can do that.
	page, err := readOne(ctx, c, &messages.AllRead{Commit: -1, Prepare: -1, Count: 1}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		// We could not learn where the log ends. Return the highest possible checkpoint, so that the caller does not
		// reject a valid checkpoint as being past the end.
		return eventstore.End, err
	}
	next := eventstore.Position{Commit: page.NextCommit, Prepare: page.NextCommit}
	if private.Session(c).Protocol().RecordPositions {
		return eventstore.AtPosition(next), nil // the next event gets this position
	}

	// Accept a checkpoint at or before the last event, whose position is next. A later checkpoint needs more checks,
	// because gRPC does not show the internal records that may follow that event.
	at, _ := unverified.Position()
	if at.Commit <= next.Commit {
		return eventstore.AfterPosition(next), nil
	}
	// Find out whether the checkpoint lies within the log. If not, the server rejects a backward read from there.
	page, err = readOne(ctx, c, &messages.AllRead{Commit: at.Commit, Prepare: at.Commit, Count: 1, Backward: true}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		return eventstore.AfterPosition(next), err
	}

	// One invalid case remains: the checkpoint says "after the record at offset X", but the log ends exactly at X, so
	// there is no such record. The read above does not catch that.
	if unverified.Exclusive() {
		// Read from an impossible position on purpose. Newer servers say in their error where the log ends.
		page, err = readOne(ctx, c, &messages.AllRead{Commit: math.MaxInt64, Prepare: math.MaxInt64, Count: 1, Backward: true}, opts)
		if err != nil || servertext.NamesLogEnd(page.Error, at.Commit) {
			return eventstore.AtPosition(at), err
		}
	}
	return unverified, nil
}

func readOne(
	ctx context.Context, c *eventstore.Client, read *messages.AllRead, opts []eventstore.CallOption,
) (page messages.AllPage, err error) {
	r, err := c.Call(ctx, read, opts...)
	if err != nil {
		return page, err
	}
	if err := page.Decode(r.Body); err != nil {
		return page, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	}
	return page, nil
}
