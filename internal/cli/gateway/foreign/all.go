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

// endOfAll is the special position with which a request refers to the end of the log.
var endOfAll = tcpext.Position{Commit: -1, Prepare: -1}

// wholePage tracks a page of $all while it is filled, which can take several gRPC reads. It implements bridge.Whole.
type wholePage struct {
	reader   bridge.Reader
	filter   *pb.Filter             // the filter that the server applies, or nil
	matches  func(*rpc.Record) bool // the filter that the gateway applies, or nil to keep every event
	window   int32                  // how many more events may be examined for this page
	capacity int32                  // how many more events may be added to this page

	start, next tcpext.Position
	end         bool
}

// endMarker makes up a position that stands for the end of the log, because gRPC does not report the real one. p is the
// position of the last event.
//
// No real record has a Commit that is 2 above its Prepare, so we recognize this position when a client sends it back.
// We can't use 1, which marks where a forward read continues. As over TCP, a backward read from there leaves out the
// last event.
func endMarker(p tcpext.Position) tcpext.Position {
	if p == endOfAll {
		return tcpext.Position{}
	}
	return tcpext.Position{Commit: p.Commit + 2, Prepare: p.Commit}
}

// exactStart converts the position at which a client wants to read $all into one that works over gRPC. The client's
// position may not be a real one, because we make some up for our replies, and clients send those back.
func exactStart(p tcpext.Position, backward bool) tcpext.Position {
	switch {
	case p.Commit < 0 || p.Prepare < 0:
	case p.Commit-p.Prepare == 2: // a difference of 2 marks our made-up position for the end of the log
		return tcpext.Position{Commit: p.Prepare + 1, Prepare: p.Prepare}
	case p.Commit-p.Prepare == 1 && backward: // a difference of 1 marks our made-up position for the next page
		return tcpext.Position{Commit: p.Prepare, Prepare: p.Prepare}
	case p.Commit < p.Prepare && backward: // TCP accepts such a position, but gRPC rejects it
		return tcpext.Position{Commit: p.Commit, Prepare: p.Commit}
	case p.Commit < p.Prepare:
		return tcpext.Position{Commit: p.Commit + 1, Prepare: p.Commit}
	}
	return p
}

// maxPattern is the length of the longest regular expression that the gateway compiles itself.
const maxPattern = 4 << 10

// compileFilter compiles a filter into a function that matches events. It returns nil if the filter's regular
// expression is too long or cannot be compiled here, in which case the server must do the filtering.
func compileFilter(f *pb.Filter) func(*rpc.Record) bool {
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

// serveAll replies to a request for a page of $all, with or without a filter.
func (r *read) serveAll(ctx context.Context) error {
	var m messages.AllRead
	filtered, err := r.DecodeAll(&m)
	if err != nil {
		return err
	}

	from := tcpext.Position{Commit: m.Commit, Prepare: m.Prepare}
	w := &wholePage{reader: r.Reader, filter: filtered.GetFilter(), window: math.MaxInt32, capacity: m.Count, start: from, next: from}
	// Apply the filter ourselves if we can. The client expects each page to scan only a limited number of events. A
	// gRPC server that does the filtering would scan without limit.
	if filtered != nil && index.Of(w.filter) == "" {
		w.matches = compileFilter(w.filter)
	}
	if w.matches != nil {
		w.filter = nil
		w.window = cmp.Or(max(filtered.GetMaxSearchWindow(), 0), m.Count)
	}

	r.BeginPage()
	var page messages.AllPage
	err = r.fillWhole(ctx, m, w)
	rejection, isRejected := bridge.RejectionText(err)
	switch {
	case bridge.IsDenied(err):
		r.BeginPage()
		w.start = endOfAll
		page.Result = messages.ReadAllAccessDenied
		page.Error = textDenied
	case isRejected:
		r.BeginPage()
		page.Result = messages.ReadAllError
		page.Error = servertext.ReadAllError(rejection)
	case err != nil:
		return err
	case r.ExceedsFrame():
		page.Result = messages.ReadAllError
		page.Error = textExceedsFrame
	}

	if page.Result != messages.ReadAllSuccess {
		w.next = endOfAll
		w.end = false
	}
	page.Commit = w.start.Commit
	page.Prepare = w.start.Prepare
	page.NextCommit = w.next.Commit
	page.NextPrepare = w.next.Prepare
	tail := page.AppendTo(nil)
	if filtered != nil {
		page.EndOfStream = w.end
		tail = tcpext.AppendFilteredTail(nil, &page)
	}

	r.sendPage(ctx, "", page.AppendHead(nil), tail)
	return nil
}

// fillWhole fills page w from $all. It stops early at the end of the log, or after examining w.window events.
func (r *read) fillWhole(ctx context.Context, request messages.AllRead, w *wholePage) error {
	isNegative := w.start.Commit < 0 || w.start.Prepare < 0
	firstEventShowsEnd := request.Backward && w.filter == nil && w.capacity > 0
	switch {
	case request.Count > maxCount:
		return rpc.NewStatus(rpc.InvalidArgument, textCountTooBig)
	case w.start != endOfAll && isNegative:
		return rpc.NewStatus(rpc.InvalidArgument, "Invalid position.")
	// Ask the server where the log ends. An unfiltered backward read learns that from its first event instead.
	case w.start == endOfAll && !firstEventShowsEnd:
		last, err := r.LastOfAll(ctx)
		w.start = endMarker(last)
		w.next = endMarker(last)
		if err != nil || !request.Backward {
			w.end = w.capacity > 0
			return err
		}
	}

	from := exactStart(tcpext.Position{Commit: request.Commit, Prepare: request.Prepare}, request.Backward)
	for w.HasCapacity() && w.window > 0 && !w.end {
		m := request
		m.Commit = from.Commit
		m.Prepare = from.Prepare
		m.Count = w.capacity
		if w.matches != nil {
			m.Count = min(w.window, maxCount)
		}
		part, err := r.ReadPart(ctx, m, w.filter, w)
		if err != nil {
			return err
		}

		w.end = part.IsEnd
		switch {
		case part.Events > 0, !m.Backward && part.Next != from:
			from = part.Next
			w.next = part.Next
		case !part.IsEnd:
			return bridge.ErrEndedEarly
		}
	}

	if w.start == endOfAll { // the log has no events
		w.start = tcpext.Position{}
		w.next = tcpext.Position{}
	}
	return nil
}

func (w *wholePage) HasCapacity() bool { return w.capacity > 0 && !w.reader.ExceedsFrame() }

// Takes reports whether event e belongs in the page. It counts e against the search window either way.
func (w *wholePage) Takes(e *rpc.Record, at tcpext.Position) bool {
	if w.start == endOfAll {
		w.start = endMarker(at)
	}

	w.window--
	if w.matches != nil && !w.matches(e) {
		return false
	}
	w.capacity--
	return true
}
