package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/rpc/rpcpb"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages/pb"
)

const (
	// serverPage is how many events a server reads at a time.
	serverPage = 32
	// searchWindow is after how many events a search gets a checkpoint.
	searchWindow = 1024
)

// filterOf returns the gRPC form of a filter. A subscription gets a checkpoint after each window of events.
func (b *Bridge) filterOf(m *pb.Filter, window int32) *rpcpb.Filter {
	e := &rpcpb.Filter_Expression{Prefixes: m.GetData()}
	switch {
	case m.GetType() == pb.Filter_Regex && len(m.GetData()) > 0 && m.GetData()[0] != "":
		e = &rpcpb.Filter_Expression{Regexp: m.GetData()[0]}
	case len(m.GetData()) == 0 || slices.Contains(m.GetData(), ""): // over TCP it picks every event
		e = &rpcpb.Filter_Expression{Regexp: "^"}
	}
	if b.needsSmallWindow() {
		window = min(window, serverPage)
	}
	f := &rpcpb.Filter{Subject: &rpcpb.Filter_Streams{Streams: e}, Window: &rpcpb.Filter_Max{Max: uint32(max(window, 1))}, Multiplier: 1}
	if m.GetContext() == pb.Filter_EventType {
		f.Subject = &rpcpb.Filter_Types{Types: e}
	}
	return f
}

// needsSmallWindow reports whether the node leaves out transactions if the window is larger than its page.
func (b *Bridge) needsSmallWindow() bool {
	return !b.Since(23, 10, 2) || b.Since(24, 0, 0) && !b.Since(24, 6, 0)
}

// explainPattern replaces the error of a node that cannot compile the regular expression of a filter. The client would
// repeat the request for ever. After BadRequest, ours applies the filter itself. f may be nil.
func explainPattern(f *rpcpb.Filter, err error) error {
	pattern := cmp.Or(f.GetStreams().GetRegexp(), f.GetTypes().GetRegexp())
	switch _, s := kindOf(err); {
	case s == nil || pattern == "":
	case servertext.IsUnhandledException(s.Message):
		return fmt.Errorf("the server failed on a filter with the regular expression %.200q; use .NET syntax", pattern)
	case servertext.RefusesPattern(s.Message):
		return errors.New(s.Message)
	}
	return err
}

// errNoSearch makes our client read all events and apply the filter itself.
var errNoSearch = tcpext.Unsupported.Errorf("filters that rarely match on servers before 23.10; read without the filter")

// errSparse ends a filtered read that has been silent for long.
var errSparse = interruption(rpc.DeadlineExceeded, "the filter rarely matches")

// setFilter makes the node apply a filter to a page.
func (b *Bridge) setFilter(p *allPage, m *pb.Filter) {
	p.filter, p.index = b.filterOf(m, searchWindow), index.Of(m)
}

// readMatches fills a filtered page forward. A read with a count costs one round trip, and the node stops by itself. But it
// reports no progress, so it would time out again and again in a long part of the log without a match. There the bridge
// subscribes instead, and gets checkpoints.
func (r *request) readMatches(ctx context.Context, p *allPage) (err error) {
	canSearch := r.Since(23, 10, 0)                // earlier nodes have no caught_up
	isCheckpoint := p.Prepare == 0 && p.Commit > 0 // the form of most checkpoints
	prefersSearch := canSearch && isCheckpoint
	if r.cursor.searches || prefersSearch {
		return r.searchForward(ctx, p)
	}
	logEnd, began := r.cursor.logEnd, time.Now()
	switch {
	case !r.isPartOfRead: // a caller of a single page may poll from its Next, which should not stay at the last match
		logEnd, err = r.lastOf(ctx, nil)
	case r.cursor.call == nil:
		logEnd = r.knownLogEnd()
	}
	if err != nil {
		return err
	}
	p.patience = patience{usual: r.pageTime() * 3 / 2, longest: r.cfg.Timeout / 2}
	if canSearch && r.isSinglePage() {
		roundTrip := time.Since(began)
		p.patience = patience{usual: roundTrip + r.pageTime()/4}
	}
	err = r.readEventsOfAll(ctx, p, false)
	r.cursor.logEnd = logEnd
	switch {
	case !errors.Is(err, errSparse):
		if p.end && logEnd != endOfAll {
			p.moveTo(logEnd.Marker())
		}
		return err
	case p.events > 0:
		return nil
	case !canSearch:
		return errNoSearch
	}
	return r.searchForward(ctx, p)
}

// isSinglePage reports whether the request is one of ReadPage. Its caller may be a probe with a deadline of a second or two, which
// learns how far a search has got only from a reply. If the page took longer than that, each probe would search the same events
// again and none would ever succeed. So the bridge gives up the read after a quarter of the time for a page, and the search
// after half of it.
func (r *request) isSinglePage() bool { return r.cfg.OwnClient && !r.isPartOfRead }

// searchEnd returns the time from which a search that begins now ends its page at the next checkpoint.
func (r *request) searchEnd() time.Time {
	if r.isSinglePage() {
		return time.Now().Add(r.pageTime() / 2)
	}
	return r.pageEnd()
}

// afterEvent returns the options of a subscription to the events after one that exists. event is endOfAll if there is
// no such event. A position without an event would make servers up to 23.10 leave out the next one.
func afterEvent(event Position, resolve bool, filter *rpcpb.Filter) *readOptions {
	o := inAll(event, false, resolve)
	if event == endOfAll {
		o.GetAll().From = &rpcpb.ReadRequest_All_Start{}
	}
	return filtered(o, filter)
}

// startFor returns the event for afterEvent, for a subscription that needs all events from a position on. The
// subscription may get some earlier events too, if from is in or right after a transaction.
func (r *request) startFor(ctx context.Context, from Position) (Position, error) {
	if from == (Position{}) {
		return endOfAll, nil
	}
	return r.firstEvent(ctx, inAll(forServer(from), true, false), 1)
}

// afterCheckpoint returns the position before which the node has examined all events, according to the checkpoint in
// r.got. A checkpoint in a transaction does not say whether the event there was examined.
func (r *request) afterCheckpoint() (next Position, ok bool) {
	at := Position{Commit: r.got.Commit, Prepare: r.got.Prepare}
	return at.Marker(), at.Prepare == 0 || at.Prepare == at.Commit
}

// searchForward fills a filtered page from a subscription.
func (r *request) searchForward(ctx context.Context, p *allPage) error {
	c := r.cursor
	if !c.searches {
		c.reset()
	}
	_, err := r.fill(ctx, &filler{
		hasMoved: func() bool { return p.next != p.from },
		options: func() (o *readOptions, count int64, err error) {
			c.logEnd, err = r.lastOf(ctx, nil)
			if err != nil {
				return nil, 0, err
			}
			if c.logEnd.Before(p.from) {
				return nil, 0, errNothingToSearch
			}
			start, err := r.startFor(ctx, p.from)
			p.slowAt = r.searchEnd()
			return afterEvent(start, p.ResolveLinks, p.filter), subscribing, err
		},
		visit: func() bool {
			switch r.got.Content {
			case rpc.HasEvent:
				return !p.wants(r.position()) || r.add(p)
			case rpc.HasCheckpoint:
				if next, ok := r.afterCheckpoint(); ok {
					p.moveTo(next)
				}
				return p.next == p.from || !r.isFull(p.slowAt)
			case rpc.HasCaughtUp:
				p.moveTo(c.logEnd.Marker())
				p.end = true
				return false
			default:
				return true
			}
		},
	})
	if errors.Is(err, errNothingToSearch) {
		p.end, err = true, nil
	}
	if p.end {
		c.reset()
	}
	return err
}

var errNothingToSearch = errors.New("the page begins after the last event")

// moveTo says that all events before next were examined. A checkpoint may be before the last event that was sent.
func (p *allPage) moveTo(next Position) {
	if p.next.Before(next) {
		p.next = next
	}
}
