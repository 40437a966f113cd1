package core

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Messages of the result Error. If no record begins or ends at a position, a real server reads a length from other bytes
// there and reports it. Here it is always 0.
const (
	textInvalidPosition = "Invalid position."
	textNoRecordBegins  = "Log record at actual pos %d has non-positive length: 0.  in chunk #0-0 (chunk-000000.000000)."
	textNoRecordEnds    = "Log record that ends at actual pos %d has non-positive length: 0. In chunk #0-0 (chunk-000000.000000)."
	textBeyondTheEnd    = "Requested position %d is greater than writer checkpoint %d when requesting to read previous record from TF."
)

// noRecordEndsBelow is the smallest size of a record. No record ends before this position.
const noRecordEndsBelow = 8

// AppendAllPage reads a page of the log and appends the body of the reply to b. w is nil for a read without a filter.
func (r *Reader) AppendAllPage(b []byte, m *messages.AllRead, w *Window) []byte {
	a := allReader{Reader: *r, window: w, b: b}
	a.start(m)
	a.b = a.page.AppendHead(a.b)
	a.run(m)
	if a.page.Result != messages.ReadAllSuccess { // without events, and perhaps with other positions
		a.b = a.page.AppendHead(a.b[:len(b)])
	}
	if w != nil {
		a.page.EndOfStream = a.page.Result == messages.ReadAllSuccess && m.Count > 0 && !a.full
		return tcpext.AppendFilteredTail(a.b, &a.page)
	}
	return a.page.AppendTo(a.b)
}

// maxPageTail is an upper bound for the size of the fields that follow the events of a page.
const maxPageTail = 64

// ReadAllPage reads a page of the log and returns its decoded events. The caller may keep them.
func (r *Reader) ReadAllPage(m *messages.AllRead) (*messages.AllPage, []messages.ResolvedEvent) {
	var d eventDecoder
	a := allReader{Reader: *r, take: d.takeResolved}
	a.start(m)
	a.run(m)
	if a.page.Result == messages.ReadAllSuccess {
		switch {
		case d.err != nil:
			a.fail(messages.ReadAllError, r.errorText(d.err))
		case d.size > messages.MaxFrame-maxPageTail:
			a.fail(messages.ReadAllError, textPageTooLarge)
		}
	}
	return &a.page, d.events
}

// allReader reads one page of the log.
type allReader struct {
	Reader
	page    messages.AllPage
	b       []byte                                                // as in pageReader
	take    func(r *store.Record, event, link []byte) (more bool) // as in pageReader
	left    int32                                                 // how many more events fit on the page
	window  *Window                                               // nil without a filter
	full    bool                                                  // the page ended before the end of the log
	resolve bool                                                  // links are resolved
	last    store.Position                                        // of the event that was added or examined last
	any     bool
	err     error
}

// start sets the fields of a page that begins at the position in the request.
func (r *allReader) start(m *messages.AllRead) {
	r.left, r.resolve = m.Count, m.ResolveLinks
	if m.Commit == -1 && m.Prepare == -1 && m.Count <= maxReadCount {
		m.Commit, m.Prepare = r.End, r.End
	}
	r.page = messages.AllPage{Commit: m.Commit, Prepare: m.Prepare, NextCommit: m.Commit, NextPrepare: m.Prepare}
}

// run reads the page. Errors become the result of the page.
func (r *allReader) run(m *messages.AllRead) {
	err := r.check(m)
	if err == nil {
		err = r.read(m)
	}
	switch {
	case errors.Is(err, errDenied) && r.dialect.Generation >= Generation20:
		r.page.Commit, r.page.Prepare = -1, -1
		r.fail(messages.ReadAllAccessDenied, textDenied)
	case errors.Is(err, errDenied), errors.Is(err, errTargetDenied):
		r.fail(messages.ReadAllAccessDenied, "")
	case err != nil:
		r.fail(messages.ReadAllError, r.errorText(err))
	}
}

// check returns an error if the request is invalid or the user may not read the log. The order is that of a real
// server.
func (r *allReader) check(m *messages.AllRead) error {
	denied := !r.mayRead(access.AllStreams)
	switch {
	case denied && r.dialect.Generation >= Generation20:
		return errDenied
	case m.Count > maxReadCount:
		return ReadError(textReadTooBig)
	case m.Commit < 0 || m.Prepare < 0:
		return ReadError(textInvalidPosition)
	case denied:
		return errDenied
	}
	return nil
}

// fail makes the page an error without events.
func (r *allReader) fail(result messages.ReadAllResult, text string) {
	r.page.Result, r.page.Error, r.page.NextCommit, r.page.NextPrepare = result, text, -1, -1
}

func (r *allReader) read(m *messages.AllRead) error {
	switch {
	case m.Count <= 0:
		return nil
	case m.Backward:
		return r.backward(store.Position{Commit: m.Commit, Prepare: m.Prepare})
	}
	return r.forward(store.Position{Commit: m.Commit, Prepare: m.Prepare})
}

// source returns the store to read the events of the page from.
func (r *allReader) source() store.Store {
	if r.take != nil { // the caller keeps the records
		return r.Store
	}
	return r.LendingStore()
}

// forward reads the events at and after a position. A record has to begin at its commit position. After the last
// commit, the page is empty for any position.
func (r *allReader) forward(from store.Position) error {
	if from.Commit > r.At {
		return nil
	}
	switch ok, err := r.CanReadFrom(from.Commit); {
	case err != nil:
		return err
	case !ok:
		return ReadError(fmt.Sprintf(textNoRecordBegins, from.Commit))
	}
	if err := cmp.Or(r.source().Log(from, r.At, r.add), r.err); err != nil || !r.any {
		return err
	}
	behind, err := r.endOfLast()
	r.page.NextCommit, r.page.NextPrepare = behind, 0
	switch {
	case r.last.Commit != r.last.Prepare: // the last event is part of a transaction
		r.page.NextCommit, r.page.NextPrepare = r.last.Commit, behind
	case r.dialect.Generation <= Generation393:
		r.page.NextPrepare = behind
	}
	return err
}

// endOfLast returns where the page's last event ends, at the place where it was written. That is not where the next record
// begins if a scavenge has removed some.
func (r *allReader) endOfLast() (int64, error) {
	next, nextErr := r.begin(r.last.Prepare + 1)
	e, err := r.lastBefore(r.last.Next())
	if e == nil || e.Position() != r.last { // a scavenge has just removed it too
		return next, cmp.Or(nextErr, err)
	}
	end, err := prepareEnd(e)
	return min(end, next), cmp.Or(nextErr, err)
}

// backward reads the events that end at or before a position. A record has to end at its commit position.
func (r *allReader) backward(end store.Position) error {
	switch {
	case end.Commit > r.End:
		return ReadError(fmt.Sprintf(textBeyondTheEnd, end.Commit, r.End))
	case end.Commit < noRecordEndsBelow:
		return nil
	}
	ends, err := r.isPlace(end.Commit)
	switch {
	case err != nil:
		return err
	case !ends:
		return ReadError(fmt.Sprintf(textNoRecordEnds, end.Commit))
	}
	before, err := r.before(end)
	if err != nil {
		return err
	}
	if err := cmp.Or(r.source().LogBackward(before, r.At, r.add), r.err); err != nil || !r.any {
		return err
	}
	r.page.NextCommit, r.page.NextPrepare = r.last.Commit, r.last.Prepare
	if r.last.Commit != r.last.Prepare { // the last event is part of a transaction: the next page begins after its commit
		r.page.NextCommit += commitSize
	}
	return nil
}

// before returns the position of the first record that is not on a page that reads backward from end. If end is inside
// a transaction, the events of the transaction that come before it are on the page.
func (r *allReader) before(end store.Position) (store.Position, error) {
	before := store.Position{Commit: end.Commit}
	if end.Prepare >= end.Commit {
		return before, nil
	}
	last, err := r.eventEndingAt(end.Commit)
	if last == nil {
		return before, err
	}
	before.Commit = last.Commit
	last, err = r.lastBefore(store.Position{Commit: end.Prepare + 1})
	if last != nil {
		before.Prepare = last.Commit
	}
	return before, err
}

// add adds an event to the page and reports whether there may be more. The page ends when it is full or larger than a
// frame, see pageReader.append.
func (r *allReader) add(e *store.Record) bool {
	if e.Kind != store.Event {
		return true
	}
	if w := r.window; w != nil {
		w.Left--
		picked := !r.dialect.HiddenFromAll(e.Stream)
		if picked {
			if picked, r.err = w.Picks(e); r.err != nil {
				return false
			}
		}
		if w.TurnIsOver() { // the other requests of the connection wait
			w.Left = 0
		}
		if !picked {
			r.last, r.any = e.Position(), true
			r.full = w.Left <= 0
			return !r.full
		}
	} else if r.dialect.hiddenFromPlainRead(e.Stream) { // it does not count, so only the last page can be empty
		r.last, r.any = e.Position(), true
		return true
	}
	out, err := r.EventFor(e, r.resolve, r.Numbers32)
	if err == nil && !r.mayFollow(&out) {
		err = errTargetDenied
	}
	if err != nil {
		r.err = err
		return false
	}
	var more bool
	if r.take != nil {
		more = r.take(e, out.Event, out.Link)
	} else {
		r.b = messages.AppendResolved(r.b, 3, out.Event, out.Link, e.Commit, e.Prepare)
		more = len(r.b) <= messages.MaxFrame
	}
	r.last, r.any = e.Position(), true
	r.left--
	r.full = r.left <= 0 || !more || r.window != nil && r.window.Left <= 0
	return !r.full
}

// CanReadFrom reports whether a real server can read forward from a commit position in the log. Position 0 is allowed: it
// has a record there that clients never see.
func (v View) CanReadFrom(commit int64) (bool, error) {
	begins, err := v.isPlace(commit)
	return begins || commit == 0, err
}

// isPlace reports whether a record begins at a position, or an event ends there. The two differ before a large append. In the
// part of the log that was scavenged every position is accepted, as on a real server, because the record may have been removed.
func (v View) isPlace(position int64) (bool, error) {
	begin, err := v.begin(position)
	if err != nil || begin == position || position <= v.Store.ScavengedTo() {
		return true, err
	}
	last, err := v.eventEndingAt(position)
	return last != nil, err
}

// eventEndingAt returns the event that ends at a position, or the last one of the transaction that does. It is nil if there is none.
func (v View) eventEndingAt(position int64) (*store.Record, error) {
	last, err := v.lastBefore(store.Position{Commit: position})
	if err != nil || last == nil || last.Kind != store.Event {
		return nil, err
	}
	end, err := prepareEnd(last)
	if last.Commit != last.Prepare {
		end = last.Commit + commitSize
	}
	if err != nil || end != position {
		return nil, err
	}
	return last, nil
}

// begin returns the first position at or after the given one where a record begins, or the end of the log.
func (v View) begin(position int64) (int64, error) {
	begin := v.End
	err := v.Store.Log(store.Position{Commit: position}, v.End-1, func(e *store.Record) bool {
		begin = e.Commit
		return false
	})
	return begin, err
}

// lastBefore returns the last record before a position, nil if there is none.
func (v View) lastBefore(p store.Position) (last *store.Record, err error) {
	err = v.Store.LogBackward(p, v.End-1, func(e *store.Record) bool {
		last = e
		return false
	})
	return last, err
}
