package paging

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/internal/base/pause"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
)

const allStreams = "$all"

// Query holds the parameters that all pages of a read share.
type Query struct {
	Stream        string
	ResolveLinks  bool
	RequireLeader bool
	Credentials   []byte // nil for those of the client
	Nested        bool   // the read belongs to an operation that is in flight already
	Filter        string // describes the filter that the server or the client applies; "" for none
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

// Reader requests the pages of one read. It is not safe for concurrent use. Call Begin first and Close last.
type Reader struct {
	shared *Shared
	query  Query
	size   sizer

	page         *request   // the current one, or the one that has failed
	returnedAt   time.Time  // when the caller got it; zero if it has failed
	covered      int32      // how many events it stands for
	pages        int        // how many the caller has got, without a probe of the event size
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
	r.size.probe = !r.size.fixed && !shared.t.Protocol().BoundedPages
	if r.usesExperience() {
		known := shared.recall(&q)
		if r.size.eventBytes, r.size.arrival = known.eventBytes, known.arrival; q.Use == CatchUp {
			r.size.limit = known.currentLimit()
		}
	}
	if q.Use == CatchUp {
		r.size.taken = int64(r.size.usual)
	}
}

// usesExperience is false if the caller has chosen the size of the first page. A catch-up begins again on each new connection,
// and must not ask for a page that was too large once more.
func (r *Reader) usesExperience() bool { return !r.size.fixed || r.query.Use == CatchUp }

// Fetch makes the page at the given place the current one. left is the number of events that the caller still wants, or
// 0 for all; for a catch-up it is only an estimate. The returned call holds the reply and is valid until the next Fetch
// or Close. It may be nil after an error. The caller must call Opened once it has decoded the head of the reply.
func (r *Reader) Fetch(ctx context.Context, at Place, left int64) (*transport.Call, error) {
	if !r.returnedAt.IsZero() {
		r.size.handled(r.covered, time.Since(r.returnedAt))
	}
	r.releasePage()
	if len(r.ahead) > 0 && r.ahead[0].at != at {
		r.dropAhead()
	}
	if len(r.ahead) > 0 {
		if err := r.takeAhead(ctx); err != nil {
			return nil, err
		}
		if r.page.call.Err() == nil && !r.IsStale() {
			return r.page.call, nil
		}
		r.releasePage()
		r.dropAhead()
	}
	return r.fetchNow(ctx, at, left)
}

// takeAhead waits for the first page in r.ahead, and makes it the current one. If ctx ends first, the page stays there.
func (r *Reader) takeAhead(ctx context.Context) error {
	q := r.ahead[0]
	if ctx.Err() != nil || !q.call.Wait(ctx) {
		return pause.ContextError(ctx, q.call.Obstacle())
	}
	r.page, r.ahead = q, slices.Delete(r.ahead, 0, 1)
	return nil
}

// fetchNow requests a page and waits for it.
func (r *Reader) fetchNow(ctx context.Context, at Place, left int64) (*transport.Call, error) {
	t := r.shared.t
	count, extra := r.plan(at, left)
	room := r.room(count, left)
	switch {
	case r.pages == 0 && r.query.Use != CatchUp: // most such reads have few events
		room = 0
	case room == 0 || t.TryEnterPage(room):
	default:
		if r.pages == 0 { // many readers may begin together, with nothing to catch up on
			count = min(count, probeCount)
			room = r.room(count, left)
		}
		if err := t.EnterPage(ctx, room); err != nil {
			r.shared.giveBack(extra)
			return nil, err
		}
	}
	if err := t.Enter(ctx, r.query.Nested); err != nil {
		t.LeavePage(room)
		r.shared.giveBack(extra)
		return nil, err
	}
	if r.query.Use == CatchUp && r.pages > 0 { // the caller often comes back with another context
		r.ahead = append(r.ahead, r.newRequest(at, count, left, extra, room))
		r.ahead[0].call.Start(context.WithoutCancel(ctx))
		if err := r.takeAhead(ctx); err != nil {
			return nil, err
		}
		return r.page.call, r.page.call.Err()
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
		if left = min(left, MaxCount); r.query.Use == CatchUp {
			left += probeCount // for events that were written meanwhile
		}
		count, grown = int32(min(int64(count), left)), int32(min(int64(grown), left))
	}
	if extra = r.size.bytes(grown); grown > count && r.shared.take(extra) {
		return grown, extra
	}
	return count, 0
}

// scans reports whether the count of a page includes the events that the filter leaves out.
func (r *Reader) scans(at Place) bool {
	return r.query.Filter != "" && (at.Filter == nil || !r.shared.t.Protocol().FillsFilteredPages)
}

// room returns what a page must take with EnterPage.
func (r *Reader) room(count int32, left int64) int64 {
	if r.shared.t.Protocol().FlowControl || r.query.Nested {
		return 0
	}
	if left > 0 && r.query.Filter == "" {
		count = int32(min(int64(count), left))
	}
	return int64(count) * cmp.Or(r.size.eventBytes, assumedEventBytes)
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
	*q = request{t: t, at: at, extra: extra, fixed: r.size.fixed}
	if r.query.Use == OnePage {
		q.repeats = maxRepeats
	}
	m := q.encode(&r.query, count)
	if t.Protocol().Cursors && r.query.Use != OnePage && at.Count == 0 {
		ahead := aheadFactor * r.size.taken
		if left > 0 && !r.scans(at) {
			ahead = min(ahead, left-int64(count))
		}
		if r.cursor == 0 && ahead > 0 {
			r.cursor = r.shared.cursors.Add(1)
		}
		q.paged = tcpext.PageRequest{Request: m, Part: tcpext.Part{Cursor: r.cursor, Ahead: ahead, AnySize: !r.size.fixed}}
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

// Opened reports the number of events in the current page to the Reader. hasMatch is false if a filter excluded all of
// them. Pages then grow quickly, so that a read gets through long parts of the log without a match.
func (r *Reader) Opened(events int, hasMatch bool) {
	q := r.page
	r.returnedAt = time.Now()
	if isProbe := r.size.probe && r.size.eventBytes == 0 && events > 0; !isProbe || r.query.Use != Unknown {
		r.pages++ // a caller that gets past a probe has not shown that its read is long
	}
	r.covered = max(int32(events), min(q.count(), r.size.usual)) // a filter or a gap can leave a page empty
	if r.size.search = 0; r.scans(q.at) {
		if q.at.Filter != nil {
			events = r.Asked()
		}
		if !hasMatch {
			r.size.search = min(4*q.count(), MaxCount)
		}
	}
	if r.size.arrived(q, events, len(q.call.Answer.Body), q.call.Took(), r.shared.t.Timeout); q.hasShrunk() || r.size.isLarge {
		r.shareLimit()
	}
	if events > 0 {
		r.shared.learn(&r.query, func(e *experience) { e.eventBytes, e.arrival = r.size.eventBytes, q.call.Took()/time.Duration(events) })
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
	if r.pages < 2 || r.page.hasShrunk() || r.query.Use == OnePage || r.query.Nested || ctx.Err() != nil {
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
	return !t.Protocol().Cursors && r.query.Stream != allStreams && !next.Backward && r.pages > pagesBeforeGuess && !r.guessedWrong &&
		r.size.limit == 0 && r.size.taken > 0 && r.page.call.Took() <= t.Timeout/(2*mostAhead)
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
	room := r.room(count, left)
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
	if r.returnedAt.IsZero() {
		r.noteShrunk(q)
	}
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

// noteShrunk is called with a request whose page the caller does not get. The next one must not be as large.
func (r *Reader) noteShrunk(q *request) {
	if q.hasShrunk() {
		r.size.limit = q.count()
		r.shareLimit()
	}
}

func (r *Reader) shareLimit() {
	if r.usesExperience() {
		r.shared.learn(&r.query, func(e *experience) { e.lowerLimit(r.size.limit) })
	}
}

// dropAhead discards the pages that were read ahead.
func (r *Reader) dropAhead() {
	for _, q := range r.ahead {
		q.call.Discard()
		r.noteShrunk(q)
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
		r.shared.t.Notify(tcpext.CloseCursorRequest(r.cursor))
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
