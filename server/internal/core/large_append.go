package core

import (
	"strings"

	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// largeAppend is an append that is so large that all other clients would wait while it is stored. So the writer stores
// it in portions, and handles other requests between them. The events become visible together at the end.
// Requests that concern the same stream wait until then, and so does the next large append.
type largeAppend struct {
	request  *Request
	first    int64 // the number of its first event
	written  int   // how many events are stored
	position int64 // of the last one
	end      int64 // the position of the next one
	held     []*Request
	streams  map[string]bool // the streams of held requests and its own one
}

// A portion of a large append has at most so many events, and ends with the event that makes it as large as
// portionBytes.
const (
	portionEvents = 4096
	portionBytes  = 2 << 20
)

// isLarge reports whether a request is an append that is stored in portions. An append to a system stream is not,
// because the projections may add links to the same stream between two portions.
func (w *writer) isLarge(r *Request) bool {
	n := len(r.Write.Events)
	return w.ahead != nil && (n > portionEvents || n > 1 && len(r.Body) > portionBytes) &&
		r.Command == messages.WriteEvents && !strings.HasPrefix(r.Write.Stream, "$")
}

// untilLarge returns the requests before the first large append.
func (w *writer) untilLarge(requests []*Request) []*Request {
	for i, r := range requests {
		if w.isLarge(r) {
			return requests[:i]
		}
	}
	return requests
}

// hold keeps the requests that have to wait for the large append, and returns the others.
func (w *writer) hold(batch []*Request) []*Request {
	if w.large == nil {
		return batch
	}
	others := batch[:0]
	for _, r := range batch {
		if w.large.streams[w.streamOf(r)] || r.several.concerns(w.large.streams) {
			w.large.held = append(w.large.held, r)
		} else {
			others = append(others, r)
		}
	}
	return others
}

// streamOf returns the stream that a request concerns. For a metastream, it is the stream whose metadata it has.
func (w *writer) streamOf(r *Request) string {
	stream := r.Write.Stream
	if r.Command == messages.TransactionWrite || r.Command == messages.TransactionCommit {
		if t := w.transactions.byID[r.Transaction]; t != nil {
			stream = t.stream
		}
	}
	return strings.TrimPrefix(stream, metaPrefix)
}

// beginLarge begins to store a large append. If another one is not finished yet, the new one waits for it. An append
// that undeletes its stream is not stored in portions, because the new metadata must be stored together with the
// events.
func (w *writer) beginLarge(r *Request) {
	if w.large != nil {
		w.large.held = append(w.large.held, r)
		w.large.streams[r.Write.Stream] = true
		return
	}
	w.beginBatch()
	w.assignIDs(r)
	d, err := w.decide(w.rules(r), r.Write.Stream, r.Write.Expected, r.Write.Events)
	switch {
	case err != nil || w.fatal != nil || d.info.softDeleted:
		w.commit([]*Request{r})
		return
	case d.verdict != appendAll:
		if err := w.carryOut(r, &d); err != nil {
			w.failBatch([]*Request{r}, err)
			return
		}
		w.replyAll([]*Request{r})
		return
	}
	w.large = &largeAppend{request: r, first: d.info.Last + 1, end: w.ahead.AheadFrom(), streams: map[string]bool{r.Write.Stream: true}}
	Signal(w.portion)
}

// storePortion stores the next events of the large append.
func (w *writer) storePortion() {
	l := w.large
	events, stream := l.request.Write.Events, l.request.Write.Stream
	w.beginBatch()
	size := 0
	for l.written < len(events) && len(w.portionRecords) < portionEvents && size < portionBytes {
		e := &events[l.written]
		r := w.record(stream, l.first+int64(l.written), e, w.batchTime)
		r.Commit, r.Prepare, l.position = l.end, l.end, l.end
		w.portionRecords = append(w.portionRecords, r)
		l.end += recordSize(stream, e)
		l.written++
		size += len(r.Encoded)
	}
	err := w.ahead.WriteAhead(w.portionRecords)
	clear(w.portionRecords)
	w.portionRecords = w.portionRecords[:0]
	switch {
	case err != nil:
		w.endLarge(err)
	case l.written < len(events):
		Signal(w.portion)
	default:
		w.endLarge(w.ahead.FinishAhead(l.end))
	}
}

// endLarge replies to the large append, and gives the requests that waited for it back to the writer. err says why the
// append could not be stored.
func (w *writer) endLarge(err error) {
	l, r := w.large, w.large.request
	w.large = nil
	if err != nil {
		w.ahead.DropAhead()
		w.failBatch([]*Request{r}, err)
	} else {
		w.end = l.end
		for i := range r.Write.Events[:min(idsOfWrite, len(r.Write.Events))] {
			w.ids.Add(r.Write.Events[i].ID, store.Place{Stream: r.Write.Stream, Number: l.first + int64(i)})
		}
		w.streams = append(w.streams, r.Write.Stream)
		w.notifyFollowers()
		r.Answer = completed(l.first, l.first+int64(len(r.Write.Events))-1, l.position)
		w.reply(r)
		w.flush()
	}
	w.mu.Lock()
	w.waiting = append(l.held, w.waiting...)
	w.mu.Unlock()
	Signal(w.wake)
}
