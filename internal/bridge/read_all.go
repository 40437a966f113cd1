package bridge

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/goeventstore/eventstore/internal/rpc"
	"github.com/goeventstore/eventstore/internal/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/wire"
	"github.com/goeventstore/eventstore/messages"
)

// Position is a place in $all.
type Position struct{ Commit, Prepare int64 }

// endOfAll stands for the end of the log in a request.
var endOfAll = Position{-1, -1}

func (p Position) before(q Position) bool {
	return cmp.Or(cmp.Compare(p.Commit, q.Commit), cmp.Compare(p.Prepare, q.Prepare)) < 0
}

// Marker returns where a forward read of the events after the one at p begins. gRPC does not say where a record ends.
// So this is a position that no record can have, and that comes before the next event. Only a bridge understands it.
func (p Position) Marker() Position {
	switch {
	case p.Commit == p.Prepare: // not (C, C+1), because clients refuse a commit that is before its prepare
		return Position{p.Commit + 1, p.Prepare}
	case p.Prepare > 0 && p.Prepare < p.Commit: // an event of a transaction
		return Position{p.Commit, p.Prepare + 1}
	}
	return p // no event is there
}

// Marked is the opposite of Marker. It returns false if p has not the form of a marker.
func (p Position) Marked() (event Position, ok bool) {
	switch {
	case p.Prepare >= 0 && p.Commit == p.Prepare+1:
		return Position{p.Prepare, p.Prepare}, true
	case p.Prepare > 1 && p.Prepare < p.Commit:
		return Position{p.Commit, p.Prepare - 1}, true
	}
	return p, false
}

// forServer returns the position to send for p. A server would look for a record at the commit position of a marker. It
// only compares the prepare position, so the marker for an event of a transaction needs no change.
func (p Position) forServer() Position {
	if event, ok := p.Marked(); ok && event.Commit != p.Commit {
		return event
	}
	return p
}

// position returns the position of the event in r.got.
func (r *request) position() Position {
	e := r.got.Event.Original()
	return Position{e.Commit, e.Prepare}
}

// inAll returns the options for $all.
func inAll(from Position, backward, resolve bool) *readOptions {
	source := &rpcpb.ReadRequest_All{From: &rpcpb.ReadRequest_All_End{}}
	if from != endOfAll {
		source.From = &rpcpb.ReadRequest_All_Position{Position: &rpcpb.Position{Commit: uint64(from.Commit), Prepare: uint64(from.Prepare)}}
	}
	return &readOptions{Source: &rpcpb.ReadRequest_Options_All{All: source}, Backward: backward, ResolveLinks: resolve}
}

// eventBefore returns the position of an event before p, or endOfAll if there is none. It is the last such event,
// unless p is in or right after a transaction.
func (r *request) eventBefore(ctx context.Context, p Position) (event Position, err error) {
	event = endOfAll
	_, err = r.read(ctx, inAll(p, true, false), 1, func() bool {
		if r.got.Content == rpc.HasEvent {
			event = r.position()
		}
		return true
	})
	return event, err
}

// allPage is a page of $all whose events are in request.out.
type allPage struct {
	messages.AllRead
	filter *rpcpb.Filter // nil for all events

	from, next Position
	events     int32
	slowAt     time.Time
	end        bool // there are no further events in this direction
}

// add adds the event in r.got to the page. It returns false if the page must end before it has all events.
func (r *request) add(p *allPage) bool {
	at := r.position()
	event, link := r.records()
	r.out = messages.AppendResolved(r.out, 3, event, link, at.Commit, at.Prepare)
	if p.events, p.next = p.events+1, at; !p.Backward {
		p.next = at.Marker()
	}
	return p.events == p.Count || !r.isFull(p.slowAt)
}

func (r *request) readAll(ctx context.Context) error {
	p := allPage{AllRead: messages.AllRead{Backward: r.command == messages.ReadAllEventsBackward}}
	if err := p.Decode(r.body); err != nil {
		return err
	}
	return r.serveAll(ctx, r.command+1, &p)
}

// serveAll reads a page and sends it.
func (r *request) serveAll(ctx context.Context, reply messages.Command, p *allPage) error {
	r.needsLeader = p.RequireLeader
	p.from, p.slowAt = Position{p.Commit, p.Prepare}, r.pageEnd()
	page := messages.AllPage{Commit: p.Commit, Prepare: p.Prepare}
	r.beginReply(reply)
	r.out = page.AppendHead(r.out)
	head := len(r.out)
	if err := explainPattern(p.filter, r.fillAll(ctx, p)); err != nil {
		switch kind, status := kindOf(err); kind {
		case denied:
			page.Result = messages.ReadAllAccessDenied
		case failed: // never BadRequest: the client would filter by itself, and find no event of an index
			page.Result, page.Error = messages.ReadAllError, status.Message
		default:
			return err
		}
		r.out, p.next = r.out[:head], endOfAll
	}
	page.NextCommit, page.NextPrepare = p.next.Commit, p.next.Prepare
	if p.filter == nil {
		r.out = page.AppendTo(r.out)
		return r.sendReply()
	}
	r.out = wire.AppendBool(wire.AppendInt(wire.AppendInt(r.out, 4, page.NextCommit), 5, page.NextPrepare), 6, p.end)
	if r.out = wire.AppendInt(r.out, 7, int64(page.Result)); page.Error != "" {
		r.out = wire.AppendString(r.out, 8, page.Error)
	}
	return r.sendReply()
}

func (r *request) fillAll(ctx context.Context, p *allPage) error {
	if err := checkCount(p.Count); err != nil {
		return err
	}
	switch p.next = p.from; {
	case p.from != endOfAll && (p.Commit < p.Prepare || p.Prepare < 0): // a node would throw an exception, which the client retries
		return rpc.NewStatus(rpc.InvalidArgument, "Invalid position.")
	case p.Backward:
		return r.readBackward(ctx, p)
	case p.from == endOfAll: // the client asks where the log ends
		last, err := r.eventBefore(ctx, endOfAll)
		p.next, p.end = last.Marker(), true
		if last == endOfAll {
			p.next = Position{}
		}
		return err
	case p.filter != nil && !r.isIndex(p.filter):
		return r.searchForward(ctx, p)
	}
	start, count := p.from.forServer(), int64(p.Count)
	if start != p.from {
		count++ // the first event is the marked one, unless a scavenge has removed it
	}
	return r.readEventsOfAll(ctx, p, start, count, func(at Position) bool { return !at.before(p.from) })
}

// readEventsOfAll reads count events from start on, and adds those to the page that are wanted.
func (r *request) readEventsOfAll(ctx context.Context, p *allPage, start Position, count int64, wanted func(Position) bool) error {
	o := inAll(start, p.Backward, p.ResolveLinks)
	if p.filter != nil {
		o.Selection = &rpcpb.ReadRequest_Options_Filter{Filter: p.filter}
	}
	ended, err := r.read(ctx, o, count, func() bool {
		return r.got.Content != rpc.HasEvent || !wanted(r.position()) || p.events < p.Count && r.add(p)
	})
	p.end = ended && p.events < p.Count
	return err
}

// readBackward reads the events before p.from.
func (r *request) readBackward(ctx context.Context, p *allPage) (err error) {
	start, count := p.from, int64(p.Count)
	if p.from.Prepare > 0 && p.from.Prepare < p.from.Commit {
		if start, err = r.eventAfter(ctx, p.from); err != nil {
			return err
		}
	}
	if start != p.from {
		count = math.MaxInt32 // the events between the two are left out
	}
	p.next = Position{}
	return r.readEventsOfAll(ctx, p, start, count, func(at Position) bool { return p.from == endOfAll || at.before(p.from) })
}

// eventAfter returns where a backward read from p must begin. If p is an event of a transaction, a server would skip the
// rest of the transaction. So the read begins at the next event with another commit position, as it does for a marker.
// Other positions are those of a TCP page, which servers understand.
func (r *request) eventAfter(ctx context.Context, p Position) (start Position, err error) {
	event, isMarker := p.forServer(), p.forServer() != p
	start, needed := endOfAll, isMarker
	_, err = r.read(ctx, inAll(event, false, false), math.MaxInt32, func() bool {
		if r.got.Content != rpc.HasEvent {
			return true
		}
		at := r.position()
		if needed = needed || at == p; at.Commit > event.Commit {
			start = Position{at.Commit, at.Commit}
		}
		return needed && start == endOfAll
	})
	if !needed {
		return p, err
	}
	return start, err
}
