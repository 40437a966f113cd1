package eventstore

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/internal/bridge"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// readAllPage reads a page of AllStreams.
//
// For a forward read, the server returns the event at the position and those after it. For a backward read, it returns
// only the events before the position. So a forward read from a checkpoint after an event leaves out the first event of
// the page. A backward read from a checkpoint at an event first reads this event alone, with a forward read, and then
// the events before it.
func (r *pageReader) readAllPage(ctx context.Context, count int) error {
	at, isPosition := r.next.Position()
	if r.next.IsEnd() {
		at = Position{Commit: -1, Prepare: -1}
	}
	backward := r.options.backward
	r.keep = nil
	switch {
	case !backward && isPosition && r.next.Exclusive():
		r.keep = func(p Position) bool { return p.Compare(at) > 0 }
		if r.c.transport.GRPC { // otherwise the last page would never be empty
			return r.fetchAll(ctx, Position(bridge.Position(at).Marker()), count, false)
		}
		return r.fetchAll(ctx, at, min(count+1, MaxPageSize), false)
	case backward && isPosition && !r.next.Exclusive():
		r.keep = func(p Position) bool { return p == at }
		err := r.fetchAll(ctx, at, 1, false)
		r.next, r.end = AfterPosition(at), false
		return err
	case backward && isPosition && !r.next.raw && at.Prepare != at.Commit && !r.c.transport.GRPC: // the bridge does it itself
		after, err := r.afterTransaction(ctx, at)
		if err != nil {
			return err
		}
		before := at
		at, r.before = after, &before
	}
	return r.fetchAll(ctx, at, count, backward)
}

// isWanted sets the fields of an event that only AllStreams has, and reports whether the caller wants the event.
func (r *pageReader) isWanted(e *ResolvedEvent) bool {
	e.All = true
	return (r.keep == nil || r.keep(e.Position)) &&
		(r.before == nil || e.Position.Compare(*r.before) < 0) &&
		(!r.clientFilters || r.options.filter.Match(e.Original()))
}

// afterTransaction returns where to begin a backward read of the events before an event of a transaction. The server
// needs the position after the commit of the transaction, which it does not report. So the read begins at the next
// event after the transaction, and isWanted leaves out the events in between.
func (r *pageReader) afterTransaction(ctx context.Context, at Position) (Position, error) {
	plain := r.options
	plain.filter = nil
	forward := pageReader{c: r.c, stream: AllStreams, options: plain}
	forward.useMemory(false)
	defer forward.memory.release(false)
	var e ResolvedEvent
	for next := at; ; next, _ = forward.next.Position() {
		if err := forward.fetchAll(ctx, next, MaxPageSize, false); err != nil {
			return Position{}, err
		}
		for {
			ok, err := forward.event(&e)
			if err != nil {
				return Position{}, err
			}
			if !ok {
				break
			}
			if e.Position.Commit > at.Commit {
				return Position{Commit: e.Position.Commit, Prepare: e.Position.Commit}, nil
			}
		}
		if forward.end {
			return Position{Commit: -1, Prepare: -1}, nil
		}
	}
}

// fetchAll requests a page of AllStreams. The server applies the filter if it can, and otherwise the client does.
func (r *pageReader) fetchAll(ctx context.Context, at Position, count int, backward bool) error {
	if r.options.filter == nil {
		return r.fetchAllOnce(ctx, at, count, backward, false)
	}
	return r.c.transport.WithFilter(func(serverFilters bool) error {
		r.clientFilters = !serverFilters
		return r.fetchAllOnce(ctx, at, count, backward, serverFilters)
	})
}

// fetchAllOnce requests a page once. With filtered, the server compares as many events with the filter as the page may
// have. Servers from 20.6 to 23.10.1 would leave out transactions if it compared more. After a page without an event,
// the next request is for a larger page, so that a read passes long parts of the log without a match quickly.
func (r *pageReader) fetchAllOnce(ctx context.Context, at Position, count int, backward, filtered bool) error {
	o := &r.options
	plain := &messages.AllRead{
		Commit: at.Commit, Prepare: at.Prepare, Count: int32(count), ResolveLinks: !o.rawLinks, RequireLeader: !o.anyNode, Backward: backward,
	}
	var request messages.Request = plain
	if filtered {
		plain.Count = max(plain.Count, r.memory.limitCount(r.search))
		command := messages.FilteredReadAllEventsForward
		if backward {
			command = messages.FilteredReadAllEventsBackward
		}
		request = messages.Of(command, &pb.FilteredReadAllEvents{
			CommitPosition: &at.Commit, PreparePosition: &at.Prepare, MaxCount: &plain.Count,
			MaxSearchWindow: &plain.Count, ResolveLinkTos: proto.Bool(!o.rawLinks), RequireLeader: proto.Bool(!o.anyNode),
			Filter: o.filter.message(),
		})
	}
	if err := r.fetch(ctx, request, &plain.Count); err != nil {
		return err
	}
	reply := r.memory.call.Answer.Command
	r.memory.log.Filtered = filtered && reply != messages.ReadAllEventsForwardCompleted && reply != messages.ReadAllEventsBackwardCompleted
	r.asked = int(plain.Count)
	err := r.openAllPage(at, backward)
	if err == nil && filtered && !r.memory.log.Filtered { // the server only refuses a filtered read with this reply
		err = fmt.Errorf("%w %s to a filtered read", ErrProtocol, reply)
	}
	if err != nil {
		return r.memory.wrapError(AllStreams, err)
	}
	if r.search = 0; filtered {
		r.learnPageSize(r.asked) // the page has fewer events than the server has compared with the filter
	} else {
		r.learnPageSize(r.memory.count)
	}
	if filtered && (r.memory.count == 0 || r.memory.count == 1 && r.keep != nil) { // one may be the event at the checkpoint
		r.search = min(4*plain.Count, MaxPageSize)
	}
	return nil
}

// openAllPage decodes the reply to the request for the page that begins at from.
func (r *pageReader) openAllPage(from Position, backward bool) error {
	page := &r.memory.log
	if err := page.Decode(r.memory.call.Answer.Body); err != nil {
		return fmt.Errorf("%w: %w", ErrProtocol, err)
	}
	switch page.Result {
	case messages.ReadAllSuccess:
	case messages.ReadAllAccessDenied:
		if r.options.rawLinks || r.options.filter != nil && !r.clientFilters {
			return ErrAccessDenied
		}
		return fmt.Errorf("%w to %s or, on servers up to 5.0, to an event that a link in this page points to; in the second case, read with RawLinks",
			ErrAccessDenied, AllStreams)
	case messages.ReadAllError:
		return &ServerError{Command: messages.ReadAllEventsForward, Message: page.Error}
	default:
		return fmt.Errorf("%w: result %s %s", ErrProtocol, page.Result, page.Error)
	}
	next := Position{Commit: page.NextCommit, Prepare: page.NextPrepare}
	r.next, r.end = AtPosition(next), page.EndOfStream || !page.Filtered && page.Count == 0
	// Over gRPC, the next page begins after the last event. The checkpoint says so in the form that is also valid over TCP.
	switch event, isMarker := bridge.Position(next).Marked(); {
	case backward:
		r.next.after, r.next.raw = true, !r.c.transport.GRPC
	case isMarker && r.c.transport.GRPC:
		r.next = AfterPosition(Position(event))
	}
	moves := next.Compare(from)
	if !r.end && (!backward && moves <= 0 || backward && from.Commit >= 0 && moves >= 0) {
		return noProgressError(from, next)
	}
	return r.memory.open(page.Events(), page.Count, r.asked)
}
