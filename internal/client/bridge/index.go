package bridge

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

// A secondary index is read with the same gRPC call as a filtered $all, but it has quirks. Several concern positions,
// which are two log offsets: where an event was written (prepare), and where it was committed.
//
//   - A read starts at the given prepare offset, and ignores the commit offset.
//   - A backward read includes the event at its start position.
//   - The index is updated after the log, and can lag far behind.
//   - The node looks up entries in batches of the requested size, at most indexPage. If a whole batch points to events
//     that compaction has removed, the node wrongly reports the end of the index.
//   - Entries are sorted by prepare offset, so a transaction's events can come before others that committed earlier.
//   - A backward read makes the node sort all earlier entries, so its cost grows with the database.

// indexPage is how many entries of an index a node looks up at a time.
const indexPage = 2000

// checkIndex returns an error if a secondary index is named and the node is older than 26.1. Such nodes silently omit
// some or all of an index's events. In 25.1 and 26.0, for example, a read returns only 2,000 of the entries on disk.
func (b *Bridge) checkIndex(name string) error {
	if name == "" || b.Since(26, 1, 0) {
		return nil
	}

	err := tcpext.Unsupported.Errorf("the index %q on a server before 26.1, whose indexes skip events or do not exist; "+
		"upgrade the server, or %s", name, index.Advice)
	if b.cfg.OwnClient {
		return err
	}
	// Returning err would send BadRequest, which a third-party client may read as "this server cannot filter". It would
	// then filter the events itself, treat an index name such as "$idx-all" as a stream name prefix, and silently find
	// nothing. So return a gRPC status, which the client sees as a failure.
	return rpc.NewStatus(rpc.FailedPrecondition, err.Error())
}

func isNoIndex(s *rpc.Status) bool { return s != nil && s.Trailer("exception") == "index-not-found" }

// indexStart returns the position to send to the node in order to read an index from p. The node cannot always start
// exactly at p, so the read may begin with some extra events. The caller must skip them.
func indexStart(p Position, backward bool) Position {
	switch {
	case p == endOfAll:
		return p
	// The log is ordered by Commit, but the server starts an index read at Prepare. That goes wrong in two cases, so
	// send the commit offset in both fields:
	//   - Backward from {Commit: 200, Prepare: 150}, the read would start at 150 and miss an event at 180.
	//   - Forward from {Commit: 200, Prepare: 0}, the read would start over at the beginning of the index.
	case backward || p.Prepare == 0:
		return Position{Commit: p.Commit, Prepare: p.Commit}
	}
	return forServer(p)
}

// lastOf returns the position of the last event in $all or, if filter is not nil, in the secondary index that the
// filter must select. If there are no events, it returns (-1, -1), the same value as endOfAll.
func (r *request) lastOf(ctx context.Context, filter *rpcpb.Filter) (Position, error) {
	if filter != nil {
		return r.edgeOf(ctx, filter, true)
	}
	last, err := r.firstEvent(ctx, inAll(endOfAll, readFlags{backward: true}), 1)
	if err != nil {
		return last, err
	}
	r.recordLogEnd(last)
	return last, nil
}

// edgeOf returns the position of the first or last event in a secondary index, or (-1, -1) if it finds no event.
func (r *request) edgeOf(ctx context.Context, filter *rpcpb.Filter, last bool) (edge Position, err error) {
	var from Position
	if last {
		from = endOfAll
	}
	edge, err = r.firstEvent(ctx, filtered(inAll(from, readFlags{backward: last}), filter), 1)
	if edge != endOfAll || err != nil {
		return edge, err
	}
	return r.firstEvent(ctx, filtered(inAll(from, readFlags{backward: last}), filter), indexPage)
}

// readIndex fills a page from a secondary index. After compaction has removed events, the node may wrongly claim that
// there are no more. So we verify that claim by looking up the index's last event, or its first for a backward read.
func (r *request) readIndex(ctx context.Context, p *allPage) error {
	if err := r.readEventsOfAll(ctx, p, false); err != nil || !p.end {
		return err
	}
	edge, err := r.edgeOf(ctx, p.filter, !p.Backward)
	rest := allPage{AllRead: p.AllRead, from: p.from}
	if p.events > 0 {
		rest.from = p.next
	}
	if err != nil || edge == endOfAll || !rest.wants(edge) {
		return err
	}

	p.end = false
	if p.events > 0 {
		return nil
	}
	if err := r.readEventsOfAll(ctx, p, true); err != nil || p.events > 0 {
		p.end = false
		return err
	}
	return fmt.Errorf("the server ends the index %q at C:%d/P:%d although more events follow, because a scavenge removed %d or more "+
		"in a row; rebuild the server's indexes, or %s", p.index, p.from.Commit, p.from.Prepare, indexPage, index.Advice)
}

// nextInIndex returns the commit position of the index's first event beyond the given commit position. If there is no
// such event, it returns the given position. Pass -1 to search from the start of the index.
func (r *request) nextInIndex(ctx context.Context, filter *rpcpb.Filter, after int64) (next int64, err error) {
	from := Position{Commit: max(after, 0), Prepare: max(after, 0)}
	next = after
	_, err = r.read(ctx, filtered(inAll(from, readFlags{}), filter), indexPage, func() bool {
		if r.got.Content == rpc.HasEvent {
			next = max(next, r.position().Commit)
		}
		return next == after
	})
	return next, err
}

// checkOrder returns an error if an index delivers events out of log order. Subscribers treat any event older than
// their latest as a duplicate, and skip it. Without this error, a late event could be silently lost.
func (r *request) checkOrder(p *allPage, at Position) error {
	previous := r.cursor.previous
	r.cursor.previous = at
	if previous == endOfAll || at.Before(previous) == p.Backward {
		return nil
	}
	return fmt.Errorf("the server returns the events of a transaction in the wrong order in the index %q, at C:%d/P:%d; %s",
		p.index, at.Commit, at.Prepare, index.Advice)
}
