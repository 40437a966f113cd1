package core

import (
	"strings"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// largeAppend tracks an append that is too big to store in one step without stalling all other clients. The writer
// stores it in chunks and serves other requests in between. The events become visible together after the last chunk.
//
// Requests for the same stream are postponed until then, and so is any other large append.
type largeAppend struct {
	request   *Request
	first     int64 // event number of the append's first event
	written   int   // how many events have been stored so far
	position  int64 // log position of the last event stored so far
	end       int64 // log position for the next event
	postponed []*Request
	streams   map[string]bool // requests for these streams are postponed
}

// A large append is stored in chunks. A chunk ends as soon as it reaches either of these limits.
const (
	chunkEvents = 4096
	chunkBytes  = 2 << 20
)

// isLarge reports whether r is an append that should be stored in chunks. Appends to system streams never qualify,
// because a projection could write a link to the same stream between two chunks.
func (w *writer) isLarge(r *Request) bool {
	n := len(r.Write.Events)
	exceedsChunk := n > chunkEvents || (n > 1 && len(r.Body) > chunkBytes)
	return w.ahead != nil && exceedsChunk && r.Command == messages.WriteEvents && !strings.HasPrefix(r.Write.Stream, "$")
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

// postponeConflicting postpones the requests in batch that conflict with the large append in progress. It returns the
// requests that can run now, reusing the memory of batch.
func (w *writer) postponeConflicting(batch []*Request) []*Request {
	if w.large == nil {
		return batch
	}

	others := batch[:0]
	for _, r := range batch {
		if w.large.streams[w.streamOf(r)] || r.several.concerns(w.large.streams) {
			w.large.postponed = append(w.large.postponed, r)
		} else {
			others = append(others, r)
		}
	}
	return others
}

// streamOf returns the stream that a request affects. A metadata write counts as affecting the stream it describes.
func (w *writer) streamOf(r *Request) string {
	stream := r.Write.Stream
	if r.Command == messages.TransactionWrite || r.Command == messages.TransactionCommit {
		if t := w.transactions.byID[r.Transaction]; t != nil {
			stream = t.stream
		}
	}
	return strings.TrimPrefix(stream, metaPrefix)
}

// beginLarge validates a large append and starts storing it in chunks. Only one large append runs at a time, so r is
// postponed if another is in progress.
func (w *writer) beginLarge(r *Request) {
	if w.large != nil {
		w.large.postponed = append(w.large.postponed, r)
		w.large.streams[r.Write.Stream] = true
		return
	}

	w.beginBatch()
	w.assignIDs(r.Write.Events)
	d, err := w.decide(w.rules(r), r.Write.Stream, r.Write.Expected, r.Write.Events)
	switch {
	case err != nil || w.fatal != nil || d.info.softDeleted:
		// Write the append in one piece instead of in chunks. That path already knows how to report an error. It can
		// also undo a soft delete, which requires storing new metadata atomically with the events.
		w.commit([]*Request{r})
		return
	case d.result != accepted:
		if err := w.applyDecision(r, &d); err != nil {
			w.failBatch([]*Request{r}, err)
			return
		}
		w.replyAll([]*Request{r})
		return
	}

	w.large = &largeAppend{request: r, first: d.info.Last + 1, end: w.ahead.AheadFrom(), streams: map[string]bool{r.Write.Stream: true}}
	wake.Up(w.nextChunk)
}

// storeChunk stores the next chunk of the large append in progress, and completes the append after the last chunk.
func (w *writer) storeChunk() {
	l := w.large
	events, stream := l.request.Write.Events, l.request.Write.Stream
	w.beginBatch()

	size := 0
	for l.written < len(events) && len(w.chunkRecords) < chunkEvents && size < chunkBytes {
		e := &events[l.written]
		r := w.record(stream, l.first+int64(l.written), e)
		r.Commit = l.end
		r.Prepare = l.end
		l.position = l.end
		w.chunkRecords = append(w.chunkRecords, r)
		l.end += recordSize(stream, e)
		l.written++
		size += len(r.Encoded)
	}

	err := w.ahead.WriteAhead(w.chunkRecords)
	clear(w.chunkRecords)
	w.chunkRecords = w.chunkRecords[:0]

	switch {
	case err != nil:
		w.finishLarge(err)
	case l.written < len(events):
		wake.Up(w.nextChunk)
	default:
		err = w.ahead.FinishAhead(l.end)
		w.finishLarge(err)
	}
}

// finishLarge replies to the large append in progress, and requeues the requests that were postponed behind it. A
// non-nil err means that the append could not be stored, and its chunks are discarded.
func (w *writer) finishLarge(err error) {
	l, r := w.large, w.large.request
	w.large = nil

	if err != nil {
		w.ahead.DropAhead()
		w.failBatch([]*Request{r}, err)
	} else {
		w.end = l.end
		for i := range r.Write.Events[:min(maxCachedIDs, len(r.Write.Events))] {
			w.ids.Add(r.Write.Events[i].ID, store.EventRef{Stream: r.Write.Stream, Number: l.first + int64(i)})
		}

		w.streams = append(w.streams, r.Write.Stream)
		w.notifyCommit()
		r.Answer = completed(l.first, l.first+int64(len(r.Write.Events))-1, l.position)
		w.reply(r)
		w.flush()
	}

	w.mu.Lock()
	w.waiting = append(l.postponed, w.waiting...)
	w.mu.Unlock()
	wake.Up(w.wake)
}
