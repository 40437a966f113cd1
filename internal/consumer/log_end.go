package consumer

import (
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
)

// EndOfLog returns the last valid checkpoint of $all, or End if the server does not say it. It can be after the last event
// that a read returns. A forward read from (-1, -1) returns it, which ReadPage does not send.
//
// gRPC reports only the last event that a read returns. So there the result is doubted, if that is later and the log
// reaches it: a server refuses to read backward from beyond its log.
func EndOfLog(ctx context.Context, c *eventstore.Client, doubted eventstore.Checkpoint, opts []eventstore.CallOption) (eventstore.Checkpoint, error) {
	page, err := readOne(ctx, c, &messages.AllRead{Commit: -1, Prepare: -1, Count: 1}, opts)
	if err != nil || page.Result != messages.ReadAllSuccess {
		return eventstore.End, err
	}
	next := eventstore.Position{Commit: page.NextCommit, Prepare: page.NextCommit}
	if !c.Transport().GRPC() {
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
		if err != nil || strings.Contains(page.Error, fmt.Sprintf("writer checkpoint %d ", at.Commit)) {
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
