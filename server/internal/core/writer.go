package core

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// writer is the goroutine that writes the log. It takes all requests that wait, decides each in turn, commits them
// together, and then notifies followers and replies. It never waits for a client.
type writer struct {
	node  *Node
	store store.Store
	ids   *store.IDs
	now   func() time.Time
	newID func() uuid.UUID

	end       int64 // the position of the next record
	arena     arena
	staging   [1]store.Record          // reused by stage
	streams   []string                 // the streams that have new events in the current batch
	followers []func(streams []string) // functions registered with Node.OnCommit
	timeouts  timeoutQueue

	idsMark      uint32 // the state of ids before the current batch
	skipIDs      bool   // the events that are staged are not among the first idsOfWrite of their write
	storeFailing bool   // the last batch could not be stored
	fatal        error  // why nothing can be written any more, nil if it can

	batchTime     time.Time // when the current batch began: the time stamp of its events
	lastRequester Requester // got the last reply, and may hold replies back; nil after flush

	transactions transactions

	replication *replication // nil without a cluster

	ahead          store.AheadWriter // the store, if it can store an append in portions
	large          *largeAppend      // the append that is being stored in portions, or nil
	portion        chan struct{}     // wakes the writer for the next portion; it has room for one value
	portionRecords []store.Record    // reused by storePortion

	scavenge   *scavenge     // the run in progress, or nil
	scavenging chan struct{} // wakes the writer for the next step of the scavenge; it has room for one value

	// wake tells the writer that requests wait, or that it has to end. Senders do not block, and nobody closes it.
	wake chan struct{}
	// ended is closed when run returns. Then requests get no reply any more.
	ended chan struct{}
	pool  sync.Pool // of *request

	mu      sync.Mutex
	waiting []*Request
	closed  bool
}

// maxBatch bounds the requests of one commit, so that the first of many does not wait for all of them.
const maxBatch = 1024

// Request asks the writer to change the log. The writer owns everything that it refers to.
type Request struct {
	Origin
	User  *access.User    // set if the writer has to check a permission
	Write messages.Append // deletes and transactions use the stream and the expected version
	Body  []byte          // the memory that Write refers to
	Hard  bool            // for a delete: it is a hard delete
	GRPC  bool            // it came over gRPC
	links *LinkBatch      // set by the projections; the fields above are not used then
	local bool            // a node that does not lead refuses the request and does not forward it

	several *Several // for an append to several streams, in place of Write
	atOnce  bool     // for a scavenge: the reply comes when it begins, in every dialect
	Outcome
}

// maxKept bounds the buffers that a released request keeps for its next use.
const maxKept = 64 << 10

func newWriter(s *Node, newID func() uuid.UUID) *writer {
	w := &writer{
		node:     s,
		store:    s.Store,
		ids:      store.NewIDs(store.IDsLimit),
		now:      s.Now,
		newID:    newID,
		end:      s.Store.Tip().End,
		wake:     make(chan struct{}, 1),
		timeouts: newTimeoutQueue(),

		transactions: newTransactions(maxTransactionBytes),
		scavenging:   make(chan struct{}, 1),
		portion:      make(chan struct{}, 1),
		ended:        make(chan struct{}),
	}
	w.pool.New = func() any { return new(Request) }
	if s.member != nil {
		w.replication = newReplication(s.member)
	} else {
		w.ahead, _ = s.Store.(store.AheadWriter)
	}
	return w
}

// NewRequest returns an empty request. It ends with Submit or Release.
func (n *Node) NewRequest() *Request { return n.writer.pool.Get().(*Request) }

// Release takes back a request that was not submitted.
func (n *Node) Release(r *Request) { n.writer.release(r) }

// Submit sends requests to the writer. It does not limit how many wait; each session limits its own.
func (n *Node) Submit(requests ...*Request) {
	n.writer.enqueue(requests...)
	Signal(n.writer.wake)
}

// release clears a request for its next use.
func (w *writer) release(r *Request) {
	clear(r.Write.Events)
	kept := Request{Body: r.Body[:0], Write: messages.Append{Events: r.Write.Events[:0]}}
	if cap(kept.Body) > maxKept || cap(kept.Write.Events) > maxKept/64 {
		kept = Request{}
	}
	*r = kept
	w.pool.Put(r)
}

// enqueue adds requests to those that wait for the writer.
func (w *writer) enqueue(requests ...*Request) {
	w.mu.Lock()
	w.waiting = append(w.waiting, requests...)
	w.mu.Unlock()
}

// close makes run return. Nobody sends requests any more.
func (w *writer) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	Signal(w.wake)
}

func (w *writer) run() {
	defer close(w.ended)
	defer w.timeouts.timer.Stop()
	var news <-chan struct{}
	var overdue <-chan time.Time
	if w.replication != nil {
		defer w.replication.timer.Stop()
		news, overdue = w.replication.member.changed, w.replication.timer.C
	}
	var taken []*Request
	for {
		select {
		case <-w.wake:
		case <-news:
			w.followCluster()
			continue
		case <-overdue:
			w.replyToOverdue()
			continue
		case <-w.timeouts.timer.C:
			w.replyToTimedOut()
			continue
		case <-w.scavenging:
			w.stepScavenge()
			continue
		case <-w.portion:
			w.storePortion()
			continue
		}
		w.mu.Lock()
		taken, w.waiting = w.waiting, taken[:0]
		closed := w.closed
		w.mu.Unlock()
		if closed {
			return
		}
		for rest := taken; len(rest) > 0; {
			batch := w.untilLarge(rest[:min(len(rest), maxBatch)])
			rest = rest[len(batch):]
			if batch = w.hold(batch); len(batch) > 0 {
				w.commit(batch)
			}
			if len(rest) > 0 && w.isLarge(rest[0]) {
				w.beginLarge(rest[0])
				rest = rest[1:]
			}
		}
		clear(taken)
	}
}

// commit decides a batch, stores it and replies.
func (w *writer) commit(batch []*Request) {
	if w.replication != nil {
		w.propose(batch)
		return
	}
	if err := w.stageAndCommit(batch); err != nil {
		w.failBatch(batch, err)
		return
	}
	w.notifyFollowers()
	w.replyAll(batch)
}

// replyAll replies to the requests of a batch that is committed.
func (w *writer) replyAll(batch []*Request) {
	for _, r := range batch {
		switch {
		case r.Answer.Result == messages.CommitTimeout:
			w.replyAtTimeout(r)
		case w.scavenge != nil && w.scavenge.request == r:
			w.runScavenge()
			if r.Scavenged != nil { // the reply says only that the run began
				w.scavenge.request = nil
				w.reply(r)
			}
		default:
			w.reply(r)
		}
	}
	w.flush()
}

// stageAndCommit decides a batch and stores it.
func (w *writer) stageAndCommit(batch []*Request) error {
	if err := w.stageAll(batch); err != nil {
		return err
	}
	return w.store.Commit()
}

// stageAll decides a batch and stages its events.
func (w *writer) stageAll(batch []*Request) error {
	if w.beginBatch(); w.fatal != nil {
		return w.fatal
	}
	for _, r := range batch { // decide looks for these ids
		for i := range r.Write.Events {
			w.ids.Prefetch(r.Write.Events[i].ID)
		}
	}
	for _, r := range batch {
		w.assignIDs(r)
		if err := w.serve(r); err != nil {
			return err
		}
	}
	return nil
}

// beginBatch prepares the writer for the next batch.
func (w *writer) beginBatch() {
	w.streams = w.streams[:0]
	w.batchTime = w.now()
	w.idsMark = w.ids.Mark()
}

// notifyFollowers calls the functions that were registered with Node.OnCommit.
func (w *writer) notifyFollowers() {
	w.transactions.endBatch(true)
	for _, f := range w.followers {
		f(w.streams)
	}
	if w.storeFailing {
		w.storeFailing = false
		w.node.Log.LogAttrs(context.Background(), slog.LevelInfo, "the database accepts writes again")
	}
}

// serve decides a request and stages its events. The reply is sent after the commit.
func (w *writer) serve(r *Request) error {
	if r.links != nil {
		return w.writeLinks(r.links)
	}
	if r.several != nil {
		return w.appendSeveral(r)
	}
	switch r.Command {
	case messages.WriteEvents:
		return w.append(r)
	case messages.DeleteStream:
		return w.delete(r)
	case messages.TransactionStart:
		return w.startTransaction(r)
	case messages.TransactionWrite:
		return w.writeTransaction(r)
	case messages.TransactionCommit:
		return w.commitTransaction(r)
	default:
		return w.startScavenge(r)
	}
}

// rules returns the rules for a request.
func (w *writer) rules(r *Request) *Rules {
	if r.GRPC {
		return w.node.GRPCRules
	}
	return w.node.Dialect
}

// staged returns a view that includes what is staged.
func (w *writer) staged() View {
	return w.node.viewAt(store.Staged, 0)
}

// stage stages an event and returns its position.
func (w *writer) stage(stream string, number int64, e *messages.NewEvent, now time.Time) (int64, error) {
	position := w.end
	w.staging[0] = w.record(stream, number, e, now)
	return position, w.stageRecords(recordSize(stream, e), w.staging[:])
}

// stageRecords stages records that take size bytes of the log together. Everything that is written goes through it.
func (w *writer) stageRecords(size int64, records []store.Record) error {
	w.end += size
	if w.replication != nil {
		w.replication.records = append(w.replication.records, records...)
	}
	return w.put(records)
}

// put stages records that end at w.end.
func (w *writer) put(records []store.Record) error {
	if err := w.store.Stage(w.end, records...); err != nil {
		return err
	}
	for i := range records {
		r := &records[i]
		if r.Kind != store.Event {
			continue
		}
		if !w.skipIDs {
			w.ids.Add(r.ID, store.Place{Stream: r.Stream, Number: r.Number})
		}
		if n := len(w.streams); n == 0 || w.streams[n-1] != r.Stream {
			w.streams = append(w.streams, r.Stream)
		}
	}
	return nil
}

// stagePlaceholder stages a record that is not an event, and returns its position.
func (w *writer) stagePlaceholder(kind store.Kind, size int64) (int64, error) {
	position := w.end
	w.staging[0] = store.Record{Kind: kind, Commit: position, Prepare: position}
	return position, w.stageRecords(size, w.staging[:])
}

// record returns an event as it is stored at the end of the log.
func (w *writer) record(stream string, number int64, e *messages.NewEvent, now time.Time) store.Record {
	contentType := int32(0)
	if e.ContentType == 1 {
		contentType = 1
	}
	ticks := messages.Ticks(now)
	// When it is read, the type of the metadata is that of the data, and missing metadata are empty, as on a real
	// server.
	event := messages.EventRecord{
		Stream: stream, Number: number, ID: e.ID, Type: e.Type, ContentType: contentType, MetadataType: contentType,
		Data: e.Data, Metadata: e.Metadata, Created: ticks, CreatedEpoch: now.UnixMilli(),
	}
	return store.Record{
		Stream: stream, Number: number, ID: e.ID, Type: e.Type, Commit: w.end, Prepare: w.end, Created: ticks,
		Encoded: w.arena.encode(&event),
	}
}

// recordSize returns by how much an event moves the end of the log on a real server. It was measured there.
func recordSize(stream string, e *messages.NewEvent) int64 {
	const fixed = 88
	return int64(fixed + prefixedSize(len(stream)) + prefixedSize(len(e.Type)) + len(e.Data) + len(e.Metadata))
}

// commitSize is the size of the record that commits a transaction.
const commitSize = 66

// prepareEnd returns where an event ends, at the place where it was written.
func prepareEnd(r *store.Record) (int64, error) {
	var e messages.EventRecord
	err := e.Decode(r.Encoded, nil)
	return r.Prepare + recordSize(r.Stream, &messages.NewEvent{Type: e.Type, Data: e.Data, Metadata: e.Metadata}), err
}

// prefixedSize returns the size of a string of n bytes and its length, which takes a byte for each 7 bits.
func prefixedSize(n int) int {
	size := n + 1
	for ; n >= 0x80; n >>= 7 {
		size++
	}
	return size
}

// arena allocates memory for encoded events in large blocks.
type arena struct{ free []byte }

const (
	arenaBlock = 64 << 10
	// encodedOverhead is an upper bound for the size of an encoded event without its strings and data.
	encodedOverhead = 96
)

func (a *arena) encode(e *messages.EventRecord) []byte {
	size := encodedOverhead + len(e.Stream) + len(e.Type) + len(e.Data) + len(e.Metadata)
	if size > arenaBlock/4 {
		b := e.AppendTo(make([]byte, 0, size))
		return b[:len(b):len(b)]
	}
	if size > len(a.free) {
		a.free = make([]byte, arenaBlock)
	}
	b := e.AppendTo(a.free[:0:size])
	a.free = a.free[len(b):]
	return b[:len(b):len(b)]
}
