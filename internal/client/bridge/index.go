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

// checkIndex refuses to read a secondary index on servers before 26.1, because they silently omit events. For example,
// 25.1 and 26.0 return only 2,000 of the entries on disk. An empty name means "no index", and always passes.
func (b *Bridge) checkIndex(name string) error {
	if name == "" || b.Since(26, 1, 0) {
		return nil
	}

	err := tcpext.Unsupported.Errorf("the index %q on a server before 26.1, whose indexes skip events or do not exist; "+
		"upgrade the server, or %s", name, index.Advice)
	if b.cfg.OwnClient {
		return err
	}
	// Give third-party clients a gRPC status, which they see as a plain failure. A bare err would become BadRequest,
	// which they may read as "this server cannot filter". They would then filter locally, and silently find nothing,
	// because only the server understands index names.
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

// lastOf returns the position of the last event in the log, or (-1, -1) if there is none. To get the last event of a
// secondary index instead, pass the filter that selects that index. No other filter is allowed.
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

// readIndex fills a page with events from a secondary index. If the server says that there are no more, we double-check
// by looking up the event at the far end of the index. After compaction, the server can report the end too early.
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
