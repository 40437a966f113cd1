package core

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// maxReadCount is the largest number of events that a client may ask for.
const maxReadCount = 4096

// These messages are sent to the client when a read fails.
const (
	textReadTooBig   = "Read size too big, should be less than 4096 items"
	textNegativeFrom = "fromEventNumber should be non negative."
	textMaxCount     = "maxCount should be positive."
	textDenied       = "Access Denied" // from 20.6 on
	textPageTooLarge = "The events do not fit a frame of 64 MiB, read fewer of them."
)

// AppendStreamPage reads a page of a stream and appends its encoded events to b. It returns the fields that follow
// them.
func (r *Reader) AppendStreamPage(b []byte, m *messages.StreamRead) (messages.StreamPage, []byte) {
	head := len(b)
	e := pageReader{Reader: *r, b: b, last: -1}
	p := r.streamPage(m, &e)
	if p.Result != messages.ReadStreamSuccess {
		return p, e.b[:head]
	}
	return p, e.b
}

// ReadStreamPage reads a page of a stream and returns its decoded events. The caller may keep them.
func (r *Reader) ReadStreamPage(m *messages.StreamRead) (messages.StreamPage, []messages.ResolvedEvent) {
	var d eventDecoder

	p := r.streamPage(m, &pageReader{Reader: *r, take: d.takeIndexed, last: -1})
	if p.Result == messages.ReadStreamSuccess {
		switch {
		case d.err != nil:
			return failedPage(messages.ReadStreamError, -1, r.errorText(d.err)), nil
		case d.size > messages.MaxFrame:
			return failedPage(messages.ReadStreamError, -1, textPageTooLarge), nil
		}
	}
	return p, d.events
}

// streamPage checks the request and the user's permissions, and then reads one page of a stream using e. A failure is
// reported in the page's result.
func (r *Reader) streamPage(m *messages.StreamRead, e *pageReader) messages.StreamPage {
	// These checks run in the same order as in EventStoreDB, so that clients get the same error.
	switch {
	case r.dialect.Generation >= Generation20 && !r.mayRead(m.Stream):
		return failedPage(messages.ReadStreamAccessDenied, 0, textDenied)
	case m.Count > maxReadCount:
		return failedPage(messages.ReadStreamError, -1, textReadTooBig)
	case r.dialect.Generation < Generation20 && !r.mayRead(m.Stream):
		return failedPage(messages.ReadStreamAccessDenied, -1, "")
	case m.From < 0 && !m.Backward:
		return failedPage(messages.ReadStreamError, -1, r.dialect.badArgument(textNegativeFrom, "fromEventNumber"))
	case m.Count <= 0:
		return failedPage(messages.ReadStreamError, -1, r.dialect.badArgument(textMaxCount, "maxCount"))
	}

	e.resolveLinks = m.ResolveLinks
	p, err := e.page(m)
	switch {
	case errors.Is(err, errTargetDenied):
		return failedPage(messages.ReadStreamAccessDenied, -1, "")
	case err != nil:
		return failedPage(messages.ReadStreamError, -1, r.errorText(err))
	}
	return p
}

// failedPage returns a page with an error and without events.
func failedPage(result messages.ReadStreamResult, last int64, text string) messages.StreamPage {
	return messages.StreamPage{Result: result, Next: -1, Last: last, EndOfStream: true, Error: text}
}

// eventDecoder collects the decoded events of a page for the HTTP API. It also adds up the size that they would have
// over TCP, because the server applies the same page size limit to both protocols.
type eventDecoder struct {
	events []messages.ResolvedEvent
	names  messages.Names
	size   int
	err    error
}

// takeIndexed collects an event from a stream read, and reports whether to keep reading.
func (d *eventDecoder) takeIndexed(_ *store.Record, event, link []byte) bool {
	return d.decode(event, link, 0)
}

// takeResolved collects an event from a read of $all. The event's two log positions count toward the page's size.
func (d *eventDecoder) takeResolved(r *store.Record, event, link []byte) bool {
	return d.decode(event, link, 2+protowire.SizeVarint(uint64(r.Commit))+protowire.SizeVarint(uint64(r.Prepare)))
}

func (d *eventDecoder) decode(event, link []byte, size int) bool {
	const tag = 1
	if event != nil {
		size += tag + protowire.SizeBytes(len(event))
	}
	if link != nil {
		size += tag + protowire.SizeBytes(len(link))
	}
	d.size += tag + protowire.SizeBytes(size)

	var e messages.ResolvedEvent
	e, d.err = DecodeResolved(event, link, &d.names)
	d.events = append(d.events, e)
	return d.err == nil && d.size <= messages.MaxFrame
}

// DecodeResolved decodes an event and the link to it. Both may be nil.
func DecodeResolved(event, link []byte, names *messages.Names) (e messages.ResolvedEvent, err error) {
	e.HasEvent = event != nil
	if e.HasEvent {
		err = e.Event.Decode(event, names)
	}
	e.HasLink = link != nil
	if e.HasLink && err == nil {
		err = e.Link.Decode(link, names)
	}
	return e, err
}

// ReadPage reads a page of a stream without checking permissions, and calls take for each record.
func (v View) ReadPage(m *messages.StreamRead, take func(r *store.Record)) (messages.StreamPage, error) {
	e := pageReader{Reader: Reader{View: v}, last: -1, take: func(r *store.Record, _, _ []byte) bool {
		take(r)
		return true
	}}
	return e.page(m)
}

// pageReader reads one page of a stream.
type pageReader struct {
	Reader
	// Each event is encoded into b, unless take is set. Then take receives the event instead.
	b    []byte
	take func(r *store.Record, event, link []byte) (more bool)
	lent bool // whether a record's memory may be reused once the take callback returns

	resolveLinks bool
	last         int64 // number of the last event added, or -1 if there is none yet
	full         bool  // the page was cut short, usually because it outgrew a TCP frame
	err          error
}

func (e *pageReader) page(m *messages.StreamRead) (messages.StreamPage, error) {
	info, err := e.Info(m.Stream)
	switch {
	case err != nil:
		return messages.StreamPage{}, err
	case info.Deleted:
		return failedPage(messages.ReadStreamStreamDeleted, messages.DeletedNumber, ""), nil
	case !info.Exists():
		return failedPage(messages.ReadStreamNoStream, info.Last, ""), nil
	case m.Backward:
		return e.backward(m, &info)
	}
	return e.forward(m, &info)
}

// forward reads one page of a stream in ascending order, starting at m.From.
func (e *pageReader) forward(m *messages.StreamRead, info *StreamInfo) (messages.StreamPage, error) {
	// If this sum overflows, EventStoreDB up to 21.10 returns an empty page, and later versions read to the end.
	end := m.From + int64(m.Count) - 1
	if end < m.From && m.Count > 0 && e.dialect.Generation >= Generation226 {
		end = math.MaxInt64
	}
	if end < info.Min {
		return messages.StreamPage{Next: info.Min, Last: info.Last}, nil
	}

	if err := e.read(m, info, max(m.From, info.Min), end); err != nil {
		return messages.StreamPage{}, err
	}

	p := messages.StreamPage{Next: min(end, info.Last) + 1, Last: info.Last, EndOfStream: end >= info.Last}
	if e.last >= 0 {
		p.Next = e.last + 1
	}
	if e.full {
		p.EndOfStream = p.Next > info.Last
	}

	// If the page is empty because its events are older than the stream's maximum age, point the next page at the first
	// event that has not expired. EventStoreDB does this from version 20.6 on.
	if e.last < 0 && info.maxAge > 0 && e.dialect.Generation >= Generation20 {
		var err error
		p.Next, err = e.firstUnexpired(m.Stream, info, max(m.From, info.Min))
		p.EndOfStream = p.Next > info.Last
		return p, err
	}
	return p, nil
}

// firstUnexpired returns the number of the first event at or after from that has not expired under $maxAge. If there is
// none, it returns the number that the stream's next event will get.
func (e *pageReader) firstUnexpired(stream string, info *StreamInfo, from int64) (int64, error) {
	next := info.Last + 1
	oldest, err := e.oldestReadable(info)
	if err != nil || from > info.Last {
		return next, err
	}

	err = e.LendingStore().Events(stream, from, info.Last, e.At, func(r *store.Record) bool {
		if r.Created >= oldest {
			next = r.Number
		}
		return next > info.Last
	})
	return next, err
}

// backward reads one page of a stream in descending order. It starts at m.From, or at the last event if that is
// negative.
func (e *pageReader) backward(m *messages.StreamRead, info *StreamInfo) (messages.StreamPage, error) {
	from := m.From
	if from < 0 {
		from = info.Last
	}
	if from < info.Min {
		return messages.StreamPage{Next: -1, Last: info.Last, EndOfStream: true}, nil
	}

	p := messages.StreamPage{Next: -1, Last: info.Last}
	start := max(0, from-int64(m.Count)+1)
	if start <= info.Min {
		start = info.Min
		p.EndOfStream = true
	}
	if err := e.read(m, info, start, from); err != nil {
		return messages.StreamPage{}, err
	}

	if e.full && e.last > start {
		return messages.StreamPage{Next: e.last - 1, Last: info.Last}, nil
	}
	startIsMissing := start <= info.Last && e.last != start
	if start == 0 || startIsMissing {
		p.EndOfStream = true
	}
	if !p.EndOfStream {
		p.Next = min(start-1, info.Last)
	}
	return p, nil
}

// read adds the unexpired events numbered first through last to the page, in the direction that m requests.
func (e *pageReader) read(m *messages.StreamRead, info *StreamInfo, first, last int64) error {
	oldest, err := e.oldestReadable(info)
	if err != nil || first > info.Last {
		return err
	}

	add := e.add
	if e.resolveLinks {
		add = e.addResolved
	}
	if info.maxAge > 0 {
		add = e.skipExpired(add, oldest)
	}

	last = min(last, info.Last)
	from := e.Store
	if e.take == nil || e.lent {
		from = e.LendingStore()
	}

	if m.Backward {
		err = from.EventsBackward(m.Stream, first, last, e.At, add)
	} else {
		err = from.Events(m.Stream, first, last, e.At, add)
	}
	return cmp.Or(err, e.err)
}

// add adds an event without resolving links.
func (e *pageReader) add(r *store.Record) bool { return e.append(r, r.Encoded, nil) }

// append adds an event, and the link to it if any, to the page. It reports whether to keep reading.
func (e *pageReader) append(r *store.Record, event, link []byte) bool {
	e.last = r.Number
	if e.take != nil {
		e.full = !e.take(r, event, link)
		return !e.full
	}

	// Stop adding events once the page is too large for a TCP frame. EventStoreDB would add the rest, but that is
	// wasted work: the page is already over the limit, so a client that enforces the limit will reject it.
	e.b = messages.AppendIndexed(e.b, 1, event, link)
	e.full = len(e.b) > messages.MaxFrame
	return !e.full
}

// addResolved adds an event to the page. If the event is a link, it also adds the event that the link points to.
func (e *pageReader) addResolved(r *store.Record) bool {
	var out Resolved
	out, e.err = e.resolve(r)
	if e.err == nil && !e.mayFollow(&out) {
		e.err = errTargetDenied
	}
	return e.append(r, out.Event, out.Link) && e.err == nil
}

// skipExpired wraps add so that it skips events created before oldest.
func (e *pageReader) skipExpired(add func(*store.Record) bool, oldest int64) func(*store.Record) bool {
	return func(r *store.Record) bool {
		switch {
		case r.Created < oldest:
			return true
		case e.last >= 0 && r.Number != e.last+1 && r.Number != e.last-1:
			// If the clock was set back, an expired event can lie between two readable events. EventStoreDB reports
			// such a gap as a corrupt index, so we fail the read too.
			e.err = ReadError(fmt.Sprintf("The events between %d and %d of the stream '%s' are too old.", e.last, r.Number, r.Stream))
			return false
		}
		return add(r)
	}
}
