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

// These are EventStoreDB's messages for a read of $all at a bad position. Where EventStoreDB prints a record length
// that it decoded from whatever bytes are at that position, we always print 0.
const (
	textInvalidPosition = "Invalid position."
	textNoRecordBegins  = "Log record at actual pos %d has non-positive length: 0.  in chunk #0-0 (chunk-000000.000000)."
	textNoRecordEnds    = "Log record that ends at actual pos %d has non-positive length: 0. In chunk #0-0 (chunk-000000.000000)."
	textBeyondTheEnd    = "Requested position %d is greater than writer checkpoint %d when requesting to read previous record from TF."
)

// noRecordEndsBelow is the lowest log position at which a record can end. A backward read from below it finds nothing.
const noRecordEndsBelow = 8

// AppendAllPage reads a page of the log and appends the body of the reply to b. w is nil for a read without a filter.
func (r *Reader) AppendAllPage(b []byte, m *messages.AllRead, w *Window) []byte {
	a := allReader{Reader: *r, window: w, b: b}
	a.start(m)
	a.b = a.page.AppendHead(a.b)
	a.run(m)

	// On failure, drop the events and re-encode the header, whose positions may have changed.
	if a.page.Result != messages.ReadAllSuccess {
		a.b = a.page.AppendHead(a.b[:len(b)])
	}

	if w != nil {
		a.page.EndOfStream = a.page.Result == messages.ReadAllSuccess && m.Count > 0 && !a.full
		return tcpext.AppendFilteredTail(a.b, &a.page)
	}
	return a.page.AppendTo(a.b)
}

// maxPageTail is an upper bound on the bytes that follow the events in an encoded page of $all.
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

// allReader holds the state for reading one page of $all.
type allReader struct {
	Reader
	page messages.AllPage
	// Each event is encoded into b, unless take is set. Then take receives the event instead, and may keep it.
	b    []byte
	take func(r *store.Record, event, link []byte) (more bool)

	left     int32          // how many more events fit on the page
	window   *Window        // the filter and its scan limit, or nil for an unfiltered read
	full     bool           // a limit ended the page, so more events may follow
	resolve  bool           // whether to resolve links
	last     store.Position // position of the last event added or skipped
	advanced bool           // whether any event has been added or skipped
	err      error
}

// start initializes the page from the request. The position -1/-1 stands for the end of the log, and is replaced in m.
func (r *allReader) start(m *messages.AllRead) {
	r.left = m.Count
	r.resolve = m.ResolveLinks
	if m.Commit == -1 && m.Prepare == -1 && m.Count <= maxReadCount {
		m.Commit = r.End
		m.Prepare = r.End
	}
	r.page = messages.AllPage{Commit: m.Commit, Prepare: m.Prepare, NextCommit: m.Commit, NextPrepare: m.Prepare}
}

// run validates the request and reads the page. A failure is reported in the page's result.
func (r *allReader) run(m *messages.AllRead) {
	err := r.check(m)
	if err == nil {
		err = r.read(m)
	}

	switch {
	case errors.Is(err, errDenied) && r.dialect.Generation >= Generation20:
		r.page.Commit = -1
		r.page.Prepare = -1
		r.fail(messages.ReadAllAccessDenied, textDenied)
	case errors.Is(err, errDenied), errors.Is(err, errTargetDenied):
		r.fail(messages.ReadAllAccessDenied, "")
	case err != nil:
		r.fail(messages.ReadAllError, r.errorText(err))
	}
}

// check returns an error if the request is invalid or the user may not read $all. The checks run in the same order as
// in EventStoreDB, so that clients get the same error.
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

// fail marks the page as failed, with the given result and message.
func (r *allReader) fail(result messages.ReadAllResult, text string) {
	r.page.Result = result
	r.page.Error = text
	r.page.NextCommit = -1
	r.page.NextPrepare = -1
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

// source returns the store to read events from. Normally this is a store that reuses each record's memory, to save
// allocations. That is unsafe with a take callback, which may keep the records.
func (r *allReader) source() store.Store {
	if r.take != nil {
		return r.Store
	}
	return r.LendingStore()
}

// forward fills the page with events, oldest first, starting at from. from.Commit must be a record boundary, except
// that a position past the last commit gives an empty page.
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

	scanErr := r.source().Log(from, r.At, r.add)
	if err := cmp.Or(scanErr, r.err); err != nil || !r.advanced {
		return err
	}

	lastEnd, err := r.endOfLast()
	r.page.NextCommit = lastEnd
	r.page.NextPrepare = 0
	switch {
	case r.last.Commit != r.last.Prepare: // the last event is part of a transaction
		r.page.NextCommit = r.last.Commit
		r.page.NextPrepare = lastEnd
	case r.dialect.Generation <= Generation393:
		r.page.NextPrepare = lastEnd
	}
	return err
}

// endOfLast returns the log position at which the page's last event ends. For an event in a transaction, this is the
// end of the event's own record, not of the later commit record. A scavenge can leave a gap after that position.
func (r *allReader) endOfLast() (int64, error) {
	next, nextErr := r.nextRecordStart(r.last.Prepare + 1)
	e, err := r.lastBefore(r.last.Next())
	if e == nil || e.Position() != r.last { // a concurrent scavenge has removed the event
		return next, cmp.Or(nextErr, err)
	}
	end, err := prepareEnd(e)
	return min(end, next), cmp.Or(nextErr, err)
}

// backward fills the page with the events before end, newest first. end.Commit must be a record boundary.
func (r *allReader) backward(end store.Position) error {
	switch {
	case end.Commit > r.End:
		return ReadError(fmt.Sprintf(textBeyondTheEnd, end.Commit, r.End))
	case end.Commit < noRecordEndsBelow:
		return nil
	}

	ends, err := r.isRecordBoundary(end.Commit)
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
	scanErr := r.source().LogBackward(before, r.At, r.add)
	if err := cmp.Or(scanErr, r.err); err != nil || !r.advanced {
		return err
	}

	r.page.NextCommit = r.last.Commit
	r.page.NextPrepare = r.last.Prepare
	// Say the page stops halfway through a transaction. The next page must read the transaction's commit record again
	// to find the remaining events. We are reading backward, so start that page at the end of the commit record.
	if r.last.Commit != r.last.Prepare {
		r.page.NextCommit += commitSize
	}
	return nil
}

// before returns the exclusive upper bound of the store scan for a backward read that starts at end. Say the previous
// page stopped halfway through a transaction. The bound then lets the scan find the rest of that transaction.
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

// add adds a log record to the page, if it is an event that this read should return. It returns false to end the read,
// either after an error or because the page has reached one of its limits.
func (r *allReader) add(e *store.Record) bool {
	if e.Kind != store.Event {
		return true
	}

	if w := r.window; w != nil {
		w.Left--
		matched := !r.dialect.HiddenFromAll(e.Stream)
		if matched {
			matched, r.err = w.Matches(e)
			if r.err != nil {
				return false
			}
		}
		// End the page once the filter has used too much CPU time. The connection's other requests wait for this read.
		if w.IsBudgetSpent() {
			w.Left = 0
		}
		if !matched {
			r.last = e.Position()
			r.advanced = true
			r.full = w.Left <= 0
			return !r.full
		}
	} else if r.dialect.hiddenFromPlainRead(e.Stream) {
		// Skip the events of internal streams that this read hides, and do not count them toward the page size.
		// Otherwise, a long run of them would produce an empty page in the middle of the log.
		r.last = e.Position()
		r.advanced = true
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

	r.last = e.Position()
	r.advanced = true
	r.left--
	scanLimitReached := r.window != nil && r.window.Left <= 0
	r.full = r.left <= 0 || !more || scanLimitReached
	return !r.full
}

// CanReadFrom reports whether a forward read may start at a commit position. Position 0 is always allowed, because
// EventStoreDB has a record there that clients never see.
func (v View) CanReadFrom(commit int64) (bool, error) {
	begins, err := v.isRecordBoundary(commit)
	return begins || commit == 0, err
}

// isRecordBoundary reports whether a read may start at position: a record must start there, or an event must end there.
// The two are usually the same place. They differ where the log has a gap, as it does before a large append.
func (v View) isRecordBoundary(position int64) (bool, error) {
	// A scavenge may have removed the record, so like EventStoreDB we accept any position in the scavenged range.
	begin, err := v.nextRecordStart(position)
	if err != nil || begin == position || position <= v.Store.ScavengedTo() {
		return true, err
	}

	last, err := v.eventEndingAt(position)
	return last != nil, err
}

// eventEndingAt returns the event that ends exactly at a log position, or nil if there is none. If a transaction ends
// there, it returns the transaction's last event.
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

// nextRecordStart returns the position of the first record at or after position, or the end of the log if there is
// none.
func (v View) nextRecordStart(position int64) (int64, error) {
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
