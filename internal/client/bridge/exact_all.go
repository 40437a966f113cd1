package bridge

import (
	"context"
	"math"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/wire"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// wholePage is a page of $all for Config.ExactPages. It consists of as many parts, each an allPage, as it needs to be complete.
type wholePage struct {
	picks  func(*rpc.Record) bool // nil if the page takes all events that the node sends
	window int32                  // how many more events the page may examine
	room   int32                  // how many more it may take

	start, next Position
	end         bool
}

// endMarker returns the position that stands for the end of a log whose last event is at p. Like a Marker, it is a position that
// no record can have. They differ for a backward read: as over TCP, one from the end includes the last event, and one from the
// next position of a forward page does not.
func endMarker(p Position) Position {
	if p == endOfAll {
		return Position{}
	}
	return Position{Commit: p.Commit + 2, Prepare: p.Commit}
}

// exactStart returns where the first part of a page begins.
func exactStart(p Position, backward bool) Position {
	switch {
	case p.Commit < 0 || p.Prepare < 0:
	case p.Commit-p.Prepare == 2:
		return Position{Commit: p.Prepare + 1, Prepare: p.Prepare}
	case p.Commit-p.Prepare == 1 && backward:
		return Position{Commit: p.Prepare, Prepare: p.Prepare}
	case p.Commit < p.Prepare && backward: // only gRPC refuses this form
		return Position{Commit: p.Commit, Prepare: p.Commit}
	case p.Commit < p.Prepare:
		return Position{Commit: p.Commit + 1, Prepare: p.Commit}
	}
	return p
}

// maxPattern is the length of the longest regular expression that the bridge compiles itself.
const maxPattern = 4 << 10

// pickerOf returns a function that applies a filter, or nil if only the node can.
func pickerOf(f *pb.Filter) func(*rpc.Record) bool {
	data := f.GetData()
	matches := func(name string) bool {
		return len(data) == 0 || slices.ContainsFunc(data, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}
	if f.GetType() == pb.Filter_Regex && len(data) > 0 {
		if len(data[0]) > maxPattern {
			return nil
		}
		pattern, err := dotnet.CompileRegexp(data[0])
		if err != nil {
			return nil
		}
		matches = pattern.MatchString
	}
	if f.GetContext() == pb.Filter_EventType {
		return func(e *rpc.Record) bool { return matches(e.Type) }
	}
	return func(e *rpc.Record) bool { return matches(e.Stream) }
}

// readAllExactly is the rest of serveAll for Config.ExactPages.
//
// A TCP server examines only the events of the search window. A filtered gRPC read has no window, so the bridge reads these
// events and applies the filter itself.
func (r *request) readAllExactly(ctx context.Context, p *allPage, filtered *pb.FilteredReadAllEvents) error {
	from := Position{Commit: p.Commit, Prepare: p.Prepare}
	w := &wholePage{window: math.MaxInt32, room: p.Count, start: from, next: from}
	if filtered != nil && p.index == "" {
		w.picks = pickerOf(filtered.GetFilter())
	}
	if w.picks != nil {
		if p.filter, w.window = nil, filtered.GetMaxSearchWindow(); w.window <= 0 {
			w.window = p.Count
		}
	}
	headAt := len(r.out)
	r.out = (&messages.AllPage{Commit: -1, Prepare: -1}).AppendHead(r.out) // no position is longer
	eventsAt := len(r.out)
	var page messages.AllPage
	err := explainPattern(p.filter, r.fillWhole(ctx, p, w))
	switch kind, status := kindOf(err); {
	case kind == denied:
		r.out, w.start, page.Result, page.Error = r.out[:eventsAt], endOfAll, messages.ReadAllAccessDenied, textDenied
	case kind == failed:
		r.out, page.Result = r.out[:eventsAt], messages.ReadAllError
		page.Error = servertext.ReadAllError(status.Message)
	case err != nil:
		return err
	case r.exceedsFrame():
		page.Result, page.Error = messages.ReadAllError, textExceedsFrame
	}
	if page.Result != messages.ReadAllSuccess {
		w.next, w.end = endOfAll, false
	}
	page.Commit, page.Prepare, page.NextCommit, page.NextPrepare = w.start.Commit, w.start.Prepare, w.next.Commit, w.next.Prepare
	r.out = slices.Replace(r.out, headAt, eventsAt, page.AppendHead(nil)...)
	r.out = appendTail(r.out, &page, filtered != nil, w.end)
	return r.sendPage(ctx, "")
}

// appendTail appends the fields after the events of a page. Only a filtered page has a field for end.
func appendTail(b []byte, page *messages.AllPage, isFiltered, end bool) []byte {
	if !isFiltered {
		return page.AppendTo(b)
	}
	b = wire.AppendBool(wire.AppendInt(wire.AppendInt(b, 4, page.NextCommit), 5, page.NextPrepare), 6, end)
	if b = wire.AppendInt(b, 7, int64(page.Result)); page.Error != "" {
		b = wire.AppendString(b, 8, page.Error)
	}
	return b
}

// fillWhole reads the parts of a page. request has what they share.
func (r *request) fillWhole(ctx context.Context, request *allPage, w *wholePage) error {
	switch {
	case request.Count > maxCount:
		return rpc.NewStatus(rpc.InvalidArgument, textCountTooBig)
	case w.start != endOfAll && (w.start.Commit < 0 || w.start.Prepare < 0):
		return rpc.NewStatus(rpc.InvalidArgument, "Invalid position.")
	case w.start == endOfAll && (!request.Backward || request.filter != nil || w.room < 1): // else the first event shows the end
		last, err := r.lastOf(ctx, nil)
		if w.start, w.next = endMarker(last), endMarker(last); err != nil || !request.Backward {
			w.end = w.room > 0
			return err
		}
	}
	from := exactStart(Position{Commit: request.Commit, Prepare: request.Prepare}, request.Backward)
	for w.room > 0 && w.window > 0 && !w.end && !r.exceedsFrame() {
		p := *request
		p.whole, p.from, p.slowAt = w, from, r.pageEnd()
		if p.Commit, p.Prepare, p.Count = from.Commit, from.Prepare, w.room; w.picks != nil {
			p.Count = min(w.window, maxCount)
		}
		if err := r.fillAll(ctx, &p); err != nil {
			return err
		}
		switch w.end = p.end; {
		case p.events > 0, !p.Backward && p.next != from:
			from, w.next = p.next, p.next
		case !p.end:
			return errEndedEarly
		}
	}
	if w.start == endOfAll { // the log has no events
		w.start, w.next = Position{}, Position{}
	}
	return nil
}

// examine counts an event in the window, and reports whether the page takes it.
func (w *wholePage) examine(e *rpc.Record, at Position) bool {
	if w.start == endOfAll {
		w.start = endMarker(at)
	}
	w.window--
	if w.picks != nil && !w.picks(e) {
		return false
	}
	w.room--
	return true
}
