package store

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"go.etcd.io/bbolt"
)

// These constants limit how much one read transaction fetches (a page). Pages start small, because most readers want
// only one event. They grow gradually, because a reader that stops early wastes the rest of its page. For example, a
// read over gRPC stops whenever its send buffer is full.
const (
	firstPage  = 8
	secondPage = 64
	largePage  = 512
	pageBytes  = 256 << 10
)

// page holds the records that one read transaction has fetched.
type page struct {
	limit int
	found []*Record
	bytes int
	more  bool // the read must continue with another page

	name, typ string // the previous record's stream name and event type, reused to save allocations
	matches   []storedRecord
	scavenged int64 // events missing up to this log position may have been scavenged, so they are not damage
	knownLast int64 // the stream is known to reach this event number, so an index that ends earlier is damaged

	// lent is true if the reader uses each record only during its callback. The page then reuses its buffers for the
	// records of the next transaction.
	lent      bool
	recordBuf []Record
	buf       []byte
}

var lentPages = sync.Pool{New: func() any { return &page{lent: true} }}

// reset empties the page for the next transaction.
func (p *page) reset(limit int) {
	p.limit = limit
	p.found = p.found[:0]
	p.bytes = 0
	p.more = false
	p.recordBuf = p.recordBuf[:0]
	p.buf = p.buf[:0]
}

// release returns a pooled page to the pool, unless its buffer has grown too large to keep.
func (p *page) release() {
	if p.lent && cap(p.buf) <= maxReusedBytes {
		clear(p.found[:cap(p.found)])
		clear(p.recordBuf[:cap(p.recordBuf)])
		clear(p.matches[:cap(p.matches)])
		p.name = ""
		p.typ = ""
		lentPages.Put(p)
	}
}

// diskReader implements the read methods of a Disk. If lends is true, it reuses the memory of records, so each record
// is valid only until yield returns.
type diskReader struct {
	*Disk
	lends bool
}

// Lender is a store that can read faster by reusing the memory of records, for callers that do not keep them.
type Lender interface {
	// Lend returns a view of the store whose records are valid only until yield returns.
	Lend() Store
}

// Lend implements Lender.
func (d *Disk) Lend() Store { return diskReader{d, true} }

// Events implements Store.
func (d *Disk) Events(stream string, first, last, at int64, yield func(*Record) bool) error {
	return diskReader{d, false}.Events(stream, first, last, at, yield)
}

// EventsBackward implements Store.
func (d *Disk) EventsBackward(stream string, first, last, at int64, yield func(*Record) bool) error {
	return diskReader{d, false}.EventsBackward(stream, first, last, at, yield)
}

// Log implements Store.
func (d *Disk) Log(from Position, at int64, yield func(*Record) bool) error {
	return diskReader{d, false}.Log(from, at, yield)
}

// LogBackward implements Store.
func (d *Disk) LogBackward(before Position, at int64, yield func(*Record) bool) error {
	return diskReader{d, false}.LogBackward(before, at, yield)
}

func (p *page) full() bool { return len(p.found) >= p.limit || p.bytes >= pageBytes }

// read calls fn in a read transaction. Bytes that come from the transaction are valid only until fn returns.
func (d *Disk) read(fn func(tx *bbolt.Tx) error) error {
	err := catchPanics(func() error {
		d.replacing.RLock()
		defer d.replacing.RUnlock()

		tx, err := d.db.begin(false)
		if err != nil {
			return err
		}
		defer d.db.endRead(tx)
		return fn(tx)
	})
	return d.explainDamage(err)
}

// explainDamage makes an ErrDamaged error useful to the user. If the file was removed, replaced or truncated, it
// reports that cause instead. Otherwise, it adds recovery advice.
func (d *Disk) explainDamage(err error) error {
	if errors.Is(err, ErrDamaged) {
		if missing := d.Missing(); missing != nil {
			return missing
		}
	}
	return withAdvice(d.path, err)
}

// firstLimit returns how many events to fetch at first when reading the event numbers from first to last. A short range
// is fetched whole. A long one starts small, because the reader may stop early.
func firstLimit(first, last int64) int {
	if n := last - first; n < largePage {
		return int(n) + 1
	}
	return firstPage
}

// pages runs a read as a series of transactions with growing page sizes. fill loads a page inside each transaction, and
// yield receives the records after the transaction has ended. all is true if the read ran to completion.
func (d diskReader) pages(limit int, fill func(tx *bbolt.Tx, p *page) error, yield func(*Record) bool) (all bool, err error) {
	p := &page{}
	if d.lends {
		p = lentPages.Get().(*page)
		defer p.release()
	}

	for ; ; limit = min(max(2*limit, secondPage), largePage) {
		p.reset(limit)
		if err := d.read(func(tx *bbolt.Tx) error { return fill(tx, p) }); err != nil {
			return false, err
		}

		for _, r := range p.found {
			if !yield(r) {
				return false, nil
			}
		}
		if !p.more {
			return true, nil
		}
	}
}

// readPosition is the log position up to which a read sees records. It must not be older than the last scavenge, which
// may have removed records that were visible then. So it is settled only inside the read's first transaction, whose
// snapshot no further scavenge can change.
type readPosition struct {
	d     *Disk
	at    int64
	fixed bool
}

// get returns the log position up to which the read sees records. The first call moves it forward to the last scavenge
// if needed, because older states of the log can no longer be read in full.
func (m *readPosition) get() int64 {
	if !m.fixed {
		m.at = max(m.at, m.d.scavenged.Load())
		m.fixed = true
	}
	return m.at
}

// committed returns the log position up to which to read the file. The special argument Staged asks for uncommitted
// records too. The file has none of those, so it is read to the end of the committed log.
func (d *Disk) committed(at int64) readPosition {
	if at == Staged {
		at = d.Tip().End - 1
	}
	return readPosition{d: d, at: at}
}

// Events implements Store.
func (d diskReader) Events(stream string, first, last, at int64, yield func(*Record) bool) error {
	if first = max(first, 0); first > last {
		return nil
	}

	m, next := d.committed(at), first
	all, err := d.pages(firstLimit(first, last), func(tx *bbolt.Tx, p *page) error {
		p.scavenged = d.scavenged.Load()
		p.knownLast = d.knownLast(stream, m.get())
		return p.events(tx, stream, next, last, m.get(), &next)
	}, yield)

	if all && at == Staged {
		for _, r := range d.stagedEvents(stream, first, last) {
			if !yield(r) {
				break
			}
		}
	}
	return err
}

// EventsBackward implements Store.
func (d diskReader) EventsBackward(stream string, first, last, at int64, yield func(*Record) bool) error {
	if first = max(first, 0); first > last {
		return nil
	}

	if at == Staged {
		staged := d.stagedEvents(stream, first, last)
		for _, r := range slices.Backward(staged) {
			if !yield(r) {
				return nil
			}
		}
	}

	m, next := d.committed(at), last
	_, err := d.pages(firstLimit(first, last), func(tx *bbolt.Tx, p *page) error {
		p.scavenged = d.scavenged.Load()
		p.knownLast = d.knownLast(stream, m.get())
		if next != last {
			// We have already read later events, so an index that ends before this number is damaged.
			p.knownLast = max(p.knownLast, next)
		}
		return p.eventsBackward(tx, stream, first, next, m.get(), &next)
	}, yield)
	return err
}

// Log implements Store.
func (d diskReader) Log(from Position, at int64, yield func(*Record) bool) error {
	m, next := d.committed(at), from
	all, err := d.pages(firstPage, func(tx *bbolt.Tx, p *page) error { return p.log(tx, next, m.get(), &next) }, yield)

	if all && at == Staged {
		for _, r := range d.stagedRecords {
			if !r.Position().Before(from) && !yield(r.Record) {
				break
			}
		}
	}
	return err
}

// LogBackward implements Store.
func (d diskReader) LogBackward(before Position, at int64, yield func(*Record) bool) error {
	if at == Staged {
		for _, r := range slices.Backward(d.stagedRecords) {
			if r.Position().Before(before) && !yield(r.Record) {
				return nil
			}
		}
	}

	m, next := d.committed(at), before
	_, err := d.pages(firstPage, func(tx *bbolt.Tx, p *page) error { return p.logBackward(tx, next, m.get(), &next) }, yield)
	return err
}

// stagedEvents returns a stream's uncommitted events with the numbers first to last.
func (d *Disk) stagedEvents(stream string, first, last int64) []*Record {
	s := d.streams[nameOf(stream)]
	if s == nil {
		return nil
	}

	var records []*Record
	for _, r := range s.records {
		if r.Number >= first && r.Number <= last {
			records = append(records, r)
		}
	}
	return records
}

// events fills the page with a stream's events numbered first to last, as of position at. If the page fills up, it sets
// next to the event number to continue from.
func (p *page) events(tx *bbolt.Tx, stream string, first, last, at int64, next *int64) error {
	f, err := p.cursorFor(tx, stream)
	if f == nil {
		return err
	}

	// Find the first index entry to read. Remember where the previous entry ends, because a jump in event numbers
	// between the two can mean that the index is damaged.
	before := indexEntry{last: -1, commit: -1}
	e, ok, err := f.at(first)
	if err == nil && (!ok || e.last < first) {
		if ok {
			before = e
		}
		e, ok, err = f.parse(f.c.Seek(entryKey(f.stream, first)))
	} else {
		before.last = e.first - 1
	}

	for ; ok && err == nil; e, ok, err = f.parse(f.c.Next()) {
		if err := p.checkGap(&before, &e); err != nil || e.first > last {
			return err
		}
		before = e

		past, err := p.match(f, &e, first, last, at)
		if err != nil {
			return err
		}
		matches := p.matches[:min(len(p.matches), p.limit-len(p.found))]
		p.addCopies(matches, false)

		if p.full() {
			reached := p.found[len(p.found)-1].Number
			p.more = reached < last
			*next = reached + 1
			return nil
		}
		if past {
			return nil
		}
	}

	// The index has no more entries. It is damaged if the stream is known to have more of the requested events.
	if err == nil && before.last < min(last, p.knownLast) {
		return p.gapError(before.last+1, p.knownLast)
	}
	return err
}

// eventsBackward fills the page with a stream's events from last down to first, as of position at. If the page fills
// up, it sets next to the event number to continue from.
func (p *page) eventsBackward(tx *bbolt.Tx, stream string, first, last, at int64, next *int64) error {
	f, err := p.cursorFor(tx, stream)
	if f == nil {
		return err
	}

	// Remember the index entry that we visited last, because a jump in event numbers between entries can mean damage.
	// after.commit is -1 while there is nothing to compare with.
	after := indexEntry{commit: -1}
	if last <= p.knownLast {
		after = indexEntry{first: last + 1}
	}

	for e, ok, err := f.at(last); ok || err != nil; e, ok, err = f.parse(f.c.Prev()) {
		if err != nil {
			return err
		}
		if after.commit >= 0 {
			if err := p.checkGap(&e, &after); err != nil {
				return err
			}
		}
		after = e
		if e.last < first {
			return nil
		}

		if _, err = p.match(f, &e, first, last, at); err != nil {
			return err
		}
		matches := p.matches[max(0, len(p.matches)-(p.limit-len(p.found))):]
		p.addCopies(matches, true)

		if p.full() {
			reached := p.found[len(p.found)-1].Number
			p.more = reached > first
			*next = reached - 1
			return nil
		}
	}

	if after.commit >= 0 {
		return p.checkGap(&indexEntry{last: -1, commit: -1}, &after)
	}
	return nil
}

// checkGap returns an error if events are missing between two neighboring index entries, unless a scavenge may have
// removed them. The index has no checksums, so without this check a damaged entry could silently hide events.
func (p *page) checkGap(before, e *indexEntry) error {
	if e.first == DeletedNumber || e.first <= before.last+1 || max(before.commit, 0) <= p.scavenged {
		return nil
	}
	return p.gapError(before.last+1, e.first-1)
}

func (p *page) gapError(first, last int64) error {
	return fmt.Errorf("%w: the index lacks events %d to %d of stream %q", ErrDamaged, first, last, p.name)
}

// cursorFor returns a cursor over the index entries of a stream, or nil if the stream does not exist.
func (p *page) cursorFor(tx *bbolt.Tx, stream string) (*indexCursor, error) {
	p.name = stream
	id, err := streamID(tx, stream)
	if err != nil || id == 0 {
		return nil, err
	}
	return newIndexCursor(tx, id), nil
}

// match collects in p.matches the stream's events that lie in the range [first, last], from the block that e points to.
// It stops at a record that was committed after the log position "at", and then returns true.
func (p *page) match(f *indexCursor, e *indexEntry, first, last, at int64) (past bool, err error) {
	p.matches = p.matches[:0]
	records, err := f.block(e.block)

	reached := int64(-1)
	for len(records) > 0 && err == nil {
		var s storedRecord
		if s, records, err = nextStored(records); err != nil {
			break
		}
		if s.commit > at {
			return true, nil
		}

		if s.stream != f.stream || s.kind != Event || (s.number == DeletedNumber) != (e.first == DeletedNumber) {
			continue
		}
		reached = s.number
		if s.number < e.first || s.number > e.last {
			break
		}
		if s.number >= first && s.number <= last {
			p.matches = append(p.matches, s)
		}
	}

	if err == nil && reached != e.last {
		err = fmt.Errorf("%w: the index has a wrong position for events %d to %d of stream %q", ErrDamaged, e.first, e.last, p.name)
	}
	return false, err
}

// log fills the page with the log's records, starting at position from. If the page fills up, it sets next to the
// position to continue from.
func (p *page) log(tx *bbolt.Tx, from Position, at int64, next *Position) error {
	c := tx.Bucket(bucketLog).Cursor()
	k, v := lastUpTo(c, positionKey(from))
	if k == nil {
		k, v = c.First()
	}

	for ; k != nil; k, v = c.Next() {
		if len(k) == positionSize && parsePosition(k).Commit > at {
			return nil
		}

		p.matches = p.matches[:0]
		past, err := p.matchLog(k, v, func(at Position) bool { return !at.Before(from) }, at)
		if err != nil {
			return err
		}
		p.addCopies(p.matches[:min(len(p.matches), p.limit-len(p.found))], false)

		if p.full() {
			reached := p.found[len(p.found)-1].Position()
			p.more = true
			*next = Position{reached.Commit, reached.Prepare + 1}
			return nil
		}
		if past {
			return nil
		}
	}
	return nil
}

// logBackward fills the page with the log's records that precede position before, newest first. If the page fills up,
// it sets next to the position to continue from.
func (p *page) logBackward(tx *bbolt.Tx, before Position, at int64, next *Position) error {
	c := tx.Bucket(bucketLog).Cursor()
	if limit := (Position{Commit: at, Prepare: at}); limit.Before(before) {
		// Start just past the last record that this read may see. No record has a Prepare above its Commit.
		before = Position{Commit: at, Prepare: at + 1}
	}

	for k, v := lastUpTo(c, positionKey(before)); k != nil; k, v = c.Prev() {
		p.matches = p.matches[:0]
		if _, err := p.matchLog(k, v, func(at Position) bool { return at.Before(before) }, at); err != nil {
			return err
		}
		p.addCopies(p.matches[max(0, len(p.matches)-(p.limit-len(p.found))):], true)

		if p.full() {
			p.more = true
			*next = p.found[len(p.found)-1].Position()
			return nil
		}
	}
	return nil
}

// matchLog decodes a block of log records, filters them with the given function, and appends them to p.matches. It
// stops at a record that was committed after the log position "at", and then returns true.
func (p *page) matchLog(k, v []byte, wanted func(Position) bool, at int64) (past bool, err error) {
	records, err := openBlock(k, v)
	for len(records) > 0 && err == nil {
		var s storedRecord
		if s, records, err = nextStored(records); err != nil {
			break
		}
		if s.commit > at {
			return true, nil
		}
		if wanted(s.position()) {
			p.matches = append(p.matches, s)
		}
	}
	return false, err
}
