package eventstore

import (
	"context"
	"errors"

	"github.com/goeventstore/eventstore/internal/client/paging"
	"github.com/goeventstore/eventstore/internal/protocol/index"
)

// categoryIndex says how far the index of a Category is complete.
type categoryIndex struct {
	end      Checkpoint // after the last event that the node has indexed; Start if it cannot say
	wasAsked bool
}

// chooseFilter decides what the server gets for the filter of the read.
func (r *pageReader) chooseFilter() {
	f := r.options.filter
	r.serverFilter, r.category = f.message(), nil
	hasIndex := f.category && len(f.prefixList()) == 1 // a server reads only one index at a time
	if hasIndex && !r.options.backward && r.c.transport.HasIndexes() {
		r.serverFilter, r.category = f.indexMessage(), new(categoryIndex)
	}
}

// fetchCategory requests a page of a Category from its index. The read continues in the log where indexing ends, and if the
// server cannot read the index. It also does so at a transaction, whose events an index can have in the wrong order.
func (r *pageReader) fetchCategory(ctx context.Context, at paging.Place, left int64) error {
	from, indexed := r.next, r.category
	if !indexed.wasAsked { // before the index is read, because the node goes on indexing
		if err := r.findIndexEnd(ctx); err != nil {
			return err
		}
	}
	err := r.fetchAllOnce(ctx, at, left)
	isUsable := err == nil && r.first.Position.Commit == r.first.Position.Prepare
	switch {
	case isUsable && !r.end:
		return nil
	case err != nil && !isRefusal(err):
		return err
	}
	r.serverFilter, r.category, r.end = r.options.filter.message(), nil, false
	if !isUsable {
		r.dropPage(from)
	} else if order, _ := r.next.Compare(indexed.end); order < 0 {
		r.next = indexed.end
	}
	if r.hasEvents() {
		return nil
	}
	return r.readAllPage(ctx, left)
}

// findIndexEnd reads the last entry of the index of all events. A node cannot do that if a scavenge has removed thousands of
// the last events. The read then continues after the last event of the category.
func (r *pageReader) findIndexEnd(ctx context.Context) error {
	last, err := r.c.ReadEvent(ctx, AllStreams, End, r.historyCheck().options(StreamPrefix(index.All), RawLinks())...)
	switch {
	case err == nil:
		r.category.end = last.Checkpoint()
	case !isRefusal(err) && !errors.Is(err, ErrEventNotFound) && !errors.Is(err, ErrAccessDenied):
		return renameOp(err, "read", AllStreams)
	}
	r.category.wasAsked = true
	return nil
}

// isRefusal reports whether the node cannot read an index.
func isRefusal(err error) bool { return errors.As(err, new(*ServerError)) }
