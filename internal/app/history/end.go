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

// End returns the last valid checkpoint, against which a reader checks the checkpoint that it doubts. Unlike the last
// event of a read, it accounts for deleted events and for the records that $all hides.
func (s Stream) End(ctx context.Context, doubted eventstore.Checkpoint) (eventstore.Checkpoint, error) {
	if s.isAll() {
		return endOfLog(ctx, s.Client, doubted, s.Options)
	}
	page, err := s.Client.ReadPage(ctx, s.Name, eventstore.End, 1, s.options(eventstore.RawLinks(), eventstore.Backward())...)
	if errors.Is(err, eventstore.ErrStreamNotFound) { // Last is valid all the same
		err = nil
	}
	return eventstore.At(page.Last + 1), err
}

// IsBeyond reports whether a checkpoint is after an event that does not exist, for a subscription that the server has
// confirmed with this end. The checkpoint At(n) of a stream is valid before event n exists.
func (s Stream) IsBeyond(ctx context.Context, at, confirmed eventstore.Checkpoint) (bool, error) {
	switch {
	case !ordering.Before(confirmed, at):
		return false, nil
	case at.Exclusive() && (!s.isAll() || s.Client.Transport().Protocol().RecordPositions): // over gRPC the confirmation misses records that $all hides
		return true, nil
	case !s.isAll():
		return false, nil
	}
	end, err := s.End(ctx, at) // the end of the log is after the confirmed position
	return err == nil && ordering.Before(end, at), err
}

// endOfLog returns the last valid checkpoint of $all, or End if the server does not say it. It can be after the last event
// that a read returns. A forward read from (-1, -1) returns it, which ReadPage does not send.
//
// gRPC reports only the last event that a read returns. So there the result is doubted, if that is later and the log
// reaches it: a server refuses to read backward from beyond its log.
func endOfLog(ctx context.Context, c *eventstore.Client, doubted eventstore.Checkpoint, opts []eventstore.CallOption) (eventstore.Checkpoint, error) {
	page, err := readOne(ctx, c, &messages.AllRead{Commit: -1, Prepare: -1, Count: 1}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		return eventstore.End, err
	}
	next := eventstore.Position{Commit: page.NextCommit, Prepare: page.NextCommit}
	if c.Transport().Protocol().RecordPositions {
		return eventstore.AtPosition(next), nil // the next event gets this position
	}
	at, _ := doubted.Position()
	if at.Commit <= next.Commit {
		return eventstore.AfterPosition(next), nil
	}
	page, err = readOne(ctx, c, &messages.AllRead{Commit: at.Commit, Prepare: at.Commit, Count: 1, Backward: true}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		return eventstore.AfterPosition(next), err
	}
	if doubted.Exclusive() { // A record must begin there. Newer servers name the end of their log when they refuse a read.
		page, err = readOne(ctx, c, &messages.AllRead{Commit: math.MaxInt64, Prepare: math.MaxInt64, Count: 1, Backward: true}, opts)
		if err != nil || servertext.NamesLogEnd(page.Error, at.Commit) {
			return eventstore.AtPosition(at), err
		}
	}
	return doubted, nil
}

func readOne(ctx context.Context, c *eventstore.Client, read *messages.AllRead, opts []eventstore.CallOption) (page messages.AllPage, err error) {
	r, err := c.Call(ctx, read, opts...)
	if err != nil {
		return page, err
	}
	if err := page.Decode(r.Body); err != nil {
		return page, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	}
	return page, nil
}
