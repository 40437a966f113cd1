package foreign

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/client/bridge"
	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/internal/protocol/index"
	"github.com/goeventstore/eventstore/internal/protocol/rpc"
	"github.com/goeventstore/eventstore/internal/protocol/servertext"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// endOfAll stands for the end of the log in a request.
var endOfAll = tcpext.Position{Commit: -1, Prepare: -1}

// wholePage is a page of $all. It consists of as many parts as it needs to be complete, and implements bridge.Whole.
type wholePage struct {
	reader bridge.Reader
	filter *pb.Filter             // nil unless the node applies one
	picks  func(*rpc.Record) bool // nil if the page takes all events that the node sends
	window int32                  // how many more events the page may examine
	room   int32                  // how many more it may take

	start, next tcpext.Position
	end         bool
}

// endMarker returns the position that stands for the end of a log whose last event is at p. Like a Marker, it is a position that
// no record can have. They differ for a backward read: as over TCP, one from the end includes the last event, and one from the
// next position of a forward page does not.
func endMarker(p tcpext.Position) tcpext.Position {
	if p == endOfAll {
		return tcpext.Position{}
	}
	return tcpext.Position{Commit: p.Commit + 2, Prepare: p.Commit}
}

// exactStart returns where the first part of a page begins.
func exactStart(p tcpext.Position, backward bool) tcpext.Position {
	switch {
	case p.Commit < 0 || p.Prepare < 0:
	case p.Commit-p.Prepare == 2:
		return tcpext.Position{Commit: p.Prepare + 1, Prepare: p.Prepare}
	case p.Commit-p.Prepare == 1 && backward:
		return tcpext.Position{Commit: p.Prepare, Prepare: p.Prepare}
	case p.Commit < p.Prepare && backward: // only gRPC refuses this form
		return tcpext.Position{Commit: p.Commit, Prepare: p.Commit}
	case p.Commit < p.Prepare:
		return tcpext.Position{Commit: p.Commit + 1, Prepare: p.Commit}
	}
	return p
}

// maxPattern is the length of the longest regular expression that the gateway compiles itself.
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

// serveAll serves a page of $all.
//
// A TCP server examines only the events of the search window. A filtered gRPC read has no window, so the gateway reads these
// events and applies the filter itself.
func (r *read) serveAll(ctx context.Context) error {
	var m messages.AllRead
	filtered, err := r.DecodeAll(&m)
	if err != nil {
		return err
	}
	from := tcpext.Position{Commit: m.Commit, Prepare: m.Prepare}
	w := &wholePage{reader: r.Reader, filter: filtered.GetFilter(), window: math.MaxInt32, room: m.Count, start: from, next: from}
	if filtered != nil && index.Of(w.filter) == "" {
		w.picks = pickerOf(w.filter)
	}
	if w.picks != nil {
		w.filter, w.window = nil, cmp.Or(max(filtered.GetMaxSearchWindow(), 0), m.Count)
	}
	r.BeginPage()
	var page messages.AllPage
	err = r.fillWhole(ctx, m, w)
	refusal, isRefused := bridge.RejectionText(err)
	switch {
	case bridge.IsDenied(err):
		r.BeginPage()
		w.start, page.Result, page.Error = endOfAll, messages.ReadAllAccessDenied, textDenied
	case isRefused:
		r.BeginPage()
		page.Result, page.Error = messages.ReadAllError, servertext.ReadAllError(refusal)
	case err != nil:
		return err
	case r.ExceedsFrame():
		page.Result, page.Error = messages.ReadAllError, textExceedsFrame
	}
	if page.Result != messages.ReadAllSuccess {
		w.next, w.end = endOfAll, false
	}
	page.Commit, page.Prepare, page.NextCommit, page.NextPrepare = w.start.Commit, w.start.Prepare, w.next.Commit, w.next.Prepare
	tail := page.AppendTo(nil)
	if filtered != nil {
		page.EndOfStream = w.end
		tail = tcpext.AppendFilteredTail(nil, &page)
	}
	r.sendPage(ctx, "", page.AppendHead(nil), tail)
	return nil
}

// fillWhole reads the parts of a page. request has what they share.
func (r *read) fillWhole(ctx context.Context, request messages.AllRead, w *wholePage) error {
	switch {
	case request.Count > maxCount:
		return rpc.NewStatus(rpc.InvalidArgument, textCountTooBig)
	case w.start != endOfAll && (w.start.Commit < 0 || w.start.Prepare < 0):
		return rpc.NewStatus(rpc.InvalidArgument, "Invalid position.")
	case w.start == endOfAll && (!request.Backward || w.filter != nil || w.room < 1): // else the first event shows the end
		last, err := r.LastOfAll(ctx)
		w.start, w.next = endMarker(last), endMarker(last)
		if err != nil || !request.Backward {
			w.end = w.room > 0
			return err
		}
	}
	from := exactStart(tcpext.Position{Commit: request.Commit, Prepare: request.Prepare}, request.Backward)
	for w.HasCapacity() && w.window > 0 && !w.end {
		m := request
		m.Commit, m.Prepare, m.Count = from.Commit, from.Prepare, w.room
		if w.picks != nil {
			m.Count = min(w.window, maxCount)
		}
		part, err := r.ReadPart(ctx, m, w.filter, w)
		if err != nil {
			return err
		}
		w.end = part.IsEnd
		switch {
		case part.Events > 0, !m.Backward && part.Next != from:
			from, w.next = part.Next, part.Next
		case !part.IsEnd:
			return bridge.ErrEndedEarly
		}
	}
	if w.start == endOfAll { // the log has no events
		w.start, w.next = tcpext.Position{}, tcpext.Position{}
	}
	return nil
}

func (w *wholePage) HasCapacity() bool { return w.room > 0 && !w.reader.ExceedsFrame() }

// Takes also counts the event in the window.
func (w *wholePage) Takes(e *rpc.Record, at tcpext.Position) bool {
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
