package paging

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/internal/bridge"
	"github.com/goeventstore/eventstore/internal/pause"
	"github.com/goeventstore/eventstore/internal/transport"
)

const allStreams = "$all"

// Query has what all pages of a read have in common.
type Query struct {
	Stream        string
	ResolveLinks  bool
	RequireLeader bool
	Credentials   []byte // nil for those of the client
	Nested        bool   // the read belongs to an operation that is in flight already
	Filtered      bool   // the server or the client applies a filter
	PageSize      int32  // 0 lets the Reader decide
	Reuse         bool   // a page may use the memory of the one before it
	Use           Use
}

// Use says how much of a stream the caller is likely to read.
type Use uint8

// The uses of a Reader.
const (
	Unknown Use = iota // the caller may stop at any time
	OnePage            // the caller chooses the size of each page, and nothing is read ahead
	CatchUp            // the caller reads up to the end, perhaps together with many others
)

// Pager reads a stream or $all page by page. The packages above the root package get one from Client.Pager. P is
// eventstore.Page, and C is eventstore.Checkpoint.
type Pager[C, P any] interface {
	// Read returns the page at from, with the errors of Client.ReadPage. It is fast if from is the Next of the last page.
	// Otherwise, and after a page with End, the page is read after the call has begun.
	Read(ctx context.Context, from C) (P, error)
	// Close frees what was read ahead. Read can be called again.
	Close()
}

// Reader requests the pages of one read. It is for one goroutine at a time, which must call Begin first and Close last.
type Reader struct {
	shared *Shared
	query  Query
	size   sizer

	page         *request   // the current one, or the one that has failed
	returnedAt   time.Time  // when the caller got it; zero if it has failed
	pages        int        // how many the caller has got
	ahead        []*request // the next pages, in their order
	guessedWrong bool       // one of them did not begin where the next page begins
	cursor       int64      // the id of the bridge's cursor, or 0

	first     request // saves an allocation for a short read
	usedFirst bool
	unused    []*request
	buffers   [][]byte // for Query.Reuse
}

// Begin prepares a new Reader, or one that was closed, for a read.
func (r *Reader) Begin(shared *Shared, q Query) {
	r.shared, r.query, r.pages, r.guessedWrong = shared, q, 0, false
	r.size = sizer{usual: cmp.Or(q.PageSize, UsualCount), fixed: q.PageSize > 0}
	if !r.size.fixed {
		r.size.probe = !shared.t.GRPC // the bridge ends a large page early
		if r.remembers() {
			known := shared.recall(q.Stream)
			r.size.eventBytes, r.size.arrival = known.bytes, known.arrival
		}
	}
	if q.Use == CatchUp {
		r.size.taken = int64(r.size.usual)
	}
}

// remembers reports whether the sizes of the events are typical of the stream.
func (r *Reader) remembers() bool { return !r.query.Filtered }

// Fetch makes the page at a place the current one. left is how many events the caller still wants, or 0 for all. The reply is
// in the call, which is valid until the next Fetch or Close. After an error, the call is nil if nothing was sent. The caller
// must call Opened after it has decoded the head of the reply.
func (r *Reader) Fetch(ctx context.Context, at Place, left int64) (*transport.Call, error) {
	if !r.returnedAt.IsZero() {
		r.size.handled(r.page.count(), time.Since(r.returnedAt))
	}
	r.releasePage()
	if len(r.ahead) > 0 && r.ahead[0].at != at {
		r.dropAhead()
	}
	if len(r.ahead) > 0 {
		if ctx.Err() != nil || !r.ahead[0].call.Wait(ctx) {
			return nil, pause.ContextError(ctx, nil)
		}
		r.page = r.ahead[0]
		r.ahead = slices.Delete(r.ahead, 0, 1)
		if r.page.call.Err() == nil && !r.IsStale() {
			return r.page.call, nil
		}
		if r.page.hasShrunk() {
			r.size.limit = r.page.count()
		}
		r.releasePage()
		r.dropAhead()
	}
	return r.fetchNow(ctx, at, left)
}

// fetchNow requests a page and waits for it.
func (r *Reader) fetchNow(ctx context.Context, at Place, left int64) (*transport.Call, error) {
	t := r.shared.t
	count, extra := r.plan(at, left)
	room := r.room(count)
	switch {
	case r.pages > 0 && room > 0:
		if err := t.EnterPage(ctx, room); err != nil {
			r.shared.giveBack(extra)
			return nil, err
		}
	case r.query.Use != CatchUp || room == 0: // most such reads have few events
		room = 0
	case !t.TryEnterPage(room): // there may be nothing to catch up on, so it does not wait
		count, room = min(count, probeCount), 0
	}
	if err := t.Enter(ctx, r.query.Nested); err != nil {
		t.LeavePage(room)
		r.shared.giveBack(extra)
		return nil, err
	}
	defer t.Leave(r.query.Nested)
	r.page = r.newRequest(at, count, left, extra, room)
	err := r.page.call.Do(ctx)
	r.page.failed = err != nil
	return r.page.call, err
}

// plan returns the size of the next page. If the page has grown, plan takes its bytes from the budget.
func (r *Reader) plan(at Place, left int64) (count int32, extra int64) {
	if at.Count > 0 {
		return at.Count, 0
	}
	count, grown := r.size.count(false), r.size.count(r.pages > 0 || r.query.Use == CatchUp)
	if left > 0 && !r.scans(at) {
		count, grown = int32(min(int64(count), left)), int32(min(int64(grown), left))
	}
	if extra = r.size.bytes(grown); grown > count && r.shared.take(extra) {
		return grown, extra
	}
	return count, 0
}

// scans reports whether the count of a page includes the events that the filter leaves out.
func (r *Reader) scans(at Place) bool {
	return r.query.Filtered && (at.Filter == nil || !r.shared.t.GRPC)
}

// room returns what a page must take with EnterPage.
func (r *Reader) room(count int32) int64 {
	if r.shared.t.GRPC || r.query.Nested {
		return 0
	}
	return r.size.bytes(count)
}

// newRequest returns a request whose call can be sent. It owns extra and room.
func (r *Reader) newRequest(at Place, count int32, left, extra, room int64) (q *request) {
	switch n := len(r.unused); {
	case n > 0:
		q, r.unused = r.unused[n-1], r.unused[:n-1]
	case !r.usedFirst:
		q, r.usedFirst = &r.first, true
	default:
		q = new(request)
	}
	t := r.shared.t
	*q = request{t: t, at: at, extra: extra, fixed: r.size.fixed, mayRepeat: r.query.Use == OnePage}
	m := q.encode(&r.query, count)
	if t.GRPC && r.query.Use != OnePage && at.Count == 0 {
		ahead := aheadFactor * r.size.taken
		if left > 0 && !r.scans(at) {
			ahead = min(ahead, left-int64(count))
		}
		if r.cursor == 0 && ahead > 0 {
			r.cursor = r.shared.cursors.Add(1)
		}
		q.paged = bridge.PageRequest{Request: m, Cursor: r.cursor, Ahead: ahead}
		m = &q.paged
	}
	var buffer []byte
	if n := len(r.buffers); n > 0 {
		buffer, r.buffers[n-1], r.buffers = r.buffers[n-1][:0], nil, r.buffers[:n-1]
	}
	q.call = t.Begin(m, r.query.Credentials)
	q.call.Page(q, buffer, room)
	return q
}

// Asked returns how many events the last attempt for the current page asked for.
func (r *Reader) Asked() int { return int(r.page.count()) }

// IsStale reports whether the client has lost the connection on which the current page arrived. The server may have other
// events now.
func (r *Reader) IsStale() bool { return r.page.connection != r.shared.t.Connection() }

// Opened is called when the current page has turned out to have so many events. hasMatch is false if a filter has left out
// all of them. The pages then grow quickly, so that a read passes long parts of the log without a match.
func (r *Reader) Opened(events int, hasMatch bool) {
	q := r.page
	r.returnedAt = time.Now()
	r.pages++
	if r.size.search = 0; r.scans(q.at) {
		if q.at.Filter != nil {
			events = r.Asked()
		}
		if !hasMatch {
			r.size.search = min(4*q.count(), MaxCount)
		}
	}
	r.size.arrived(q, events, len(q.call.Answer.Body), q.call.Took(), r.shared.t.Timeout)
	if events > 0 && r.remembers() {
		r.shared.remember(r.query.Stream, typical{r.size.eventBytes, q.call.Took() / time.Duration(events)})
	}
}

// IsSearching reports whether the next page will be larger, because the filter has left out all events of the current one.
func (r *Reader) IsSearching() bool { return r.size.search > 0 }

// NextCount returns how many events a caller that chooses the size of each page should request next.
func (r *Reader) NextCount() int { return int(r.size.nextCount()) }

const (
	pagesBeforeGuess = 4 // a read guesses after this many pages
	mostAhead        = 3
)

// ReadAhead requests the pages from next on, as far as that is possible without waiting. left is how many events the caller wants
// after the current page, or 0 for all. last is the number of the last event of a stream. ctx applies to these requests.
//
// A request counts for WithMaxInFlight only until its reply has arrived. If it fails, Fetch repeats it.
func (r *Reader) ReadAhead(ctx context.Context, next Place, left, last int64) {
	if len(r.ahead) > 0 && r.ahead[0].at != next { // there is a gap, or the page had fewer events than requested
		r.guessedWrong = true
		r.dropAhead()
	}
	// After a page that had to shrink, the time of one page decides about the size of the next.
	if r.pages < 2 || r.size.limit > 0 || r.query.Use == OnePage || r.query.Nested || ctx.Err() != nil {
		return
	}
	most, before := 1, len(r.ahead)
	if r.mayGuess(next) {
		most = mostAhead
	}
	for i := range most {
		if i == len(r.ahead) && (i > 0 && next.Commit > last || !r.start(ctx, next, left)) {
			break
		}
		asked := int64(r.ahead[i].asked)
		if left > 0 && left <= asked {
			break
		}
		next.Commit, left = next.Commit+asked, max(left-asked, 0)
	}
	if len(r.ahead) > before {
		runtime.Gosched() // otherwise the requests are sent only after the caller has handled a page of events
	}
}

// mayGuess reports whether several pages may be on their way. On a slow network they would time out.
func (r *Reader) mayGuess(next Place) bool {
	t := r.shared.t
	return !t.GRPC && r.query.Stream != allStreams && !next.Backward && r.pages > pagesBeforeGuess && !r.guessedWrong &&
		r.size.taken > 0 && r.page.call.Took() <= t.Timeout/(2*mostAhead)
}

// start adds a request to r.ahead, unless a limit is reached.
func (r *Reader) start(ctx context.Context, at Place, left int64) bool {
	t := r.shared.t
	count, extra := r.plan(at, left)
	if extra == 0 {
		if extra = r.size.bytes(count); !r.shared.take(extra) {
			return false
		}
	}
	room := r.room(count)
	if room > 0 && !t.TryEnterPage(room) {
		r.shared.giveBack(extra)
		return false
	}
	if !t.TryEnter() {
		t.LeavePage(room)
		r.shared.giveBack(extra)
		return false
	}
	q := r.newRequest(at, count, left, extra, room)
	q.call.Start(ctx)
	r.ahead = append(r.ahead, q)
	return true
}

// releasePage ends the use of the current page.
func (r *Reader) releasePage() {
	q := r.page
	if q == nil {
		return
	}
	r.shared.giveBack(q.extra)
	if !q.failed && q.call.Err() == nil { // otherwise a late reply may still use the request and its buffer
		if r.query.Reuse {
			r.buffers = append(r.buffers, q.call.Answer.Body)
		}
		if r.query.Use != OnePage {
			r.unused = append(r.unused, q)
		}
	}
	q.call.Recycle()
	r.page, r.returnedAt = nil, time.Time{}
}

// dropAhead discards the pages that were read ahead.
func (r *Reader) dropAhead() {
	for _, q := range r.ahead {
		q.call.Discard()
		r.shared.giveBack(q.extra)
	}
	clear(r.ahead)
	r.ahead = r.ahead[:0]
}

// Close ends the read, and the bridge's call for it.
func (r *Reader) Close() {
	r.dropAhead()
	r.releasePage()
	if r.cursor != 0 {
		r.shared.t.Notify(bridge.CloseCursor(r.cursor))
		r.cursor = 0
	}
}

// Kept returns how many bytes a closed Reader keeps for its next read.
func (r *Reader) Kept() (n int) {
	for _, b := range r.buffers {
		n += cap(b)
	}
	return n
}
