package history

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/ordering"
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
	if errors.Is(err, eventstore.ErrStreamNotFound) { // ReadPage sets page.Last even for a missing stream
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
	// The checkpoint is past the end that the server reported. If it means "after event N", then event N does not
	// exist. For $all, this holds only if the protocol reports exact log positions, because gRPC may report an end too
	// early.
	case at.Exclusive() && (!s.isAll() || s.Client.Transport().Protocol().RecordPositions):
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
	// Position (-1, -1) stands for the end of the log. ReadPage cannot read forward from there, so send a raw request.
	page, err := readOne(ctx, c, &messages.AllRead{Commit: -1, Prepare: -1, Count: 1}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		// We could not learn where the log ends. Return the highest possible checkpoint, so that the caller does not
		// reject a valid checkpoint as being past the end.
		return eventstore.End, err
	}
	next := eventstore.Position{Commit: page.NextCommit, Prepare: page.NextCommit}
	if c.Transport().Protocol().RecordPositions {
		return eventstore.AtPosition(next), nil // the next event gets this position
	}

	// We are on gRPC, which reports the last readable event rather than the end of the log. Hidden internal records may
	// follow that event. A checkpoint up to that event is valid, and a later checkpoint needs a further check.
	at, _ := unverified.Position()
	if at.Commit <= next.Commit {
		return eventstore.AfterPosition(next), nil
	}
	// Find out whether the checkpoint lies within the log. If not, the server rejects a backward read from there.
	page, err = readOne(ctx, c, &messages.AllRead{Commit: at.Commit, Prepare: at.Commit, Count: 1, Backward: true}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		return eventstore.AfterPosition(next), err
	}

	// The read above also succeeds if the checkpoint's offset is exactly the end of the log, where no record exists
	// yet. An exclusive checkpoint means "after the record at this offset", so it would be invalid there. Check for
	// that case.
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
