package core

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/goeventstore/eventstore/internal/base/wake"
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// writer is the single goroutine that writes to the log. It takes the queued requests, validates them in order and
// commits them as one batch. It then runs the commit callbacks and sends the replies. It never waits for a client.
type writer struct {
	node  *Node
	store store.Store
	ids   *store.IDs
	newID func() uuid.UUID

	end             int64 // log position for the next record
	arena           arena
	staging         [1]store.Record          // scratch buffer, so that staging a record does not allocate
	streams         []string                 // the streams that have new events in the current batch
	commitCallbacks []func(streams []string) // functions registered with Node.OnCommit
	timeouts        timeoutQueue

	idsMark      uint32 // where to rewind the event ID cache if the current batch fails
	skipIDs      bool   // while set, the IDs of staged events are not cached
	storeFailing bool   // the last batch could not be stored
	fatal        error  // set when a rollback fails; all later writes fail with this error

	batchTime     time.Time // timestamp for all events in the current batch
	lastRequester Requester // the requester that may still have buffered replies, or nil

	transactions transactions

	replication *replication // nil without a cluster

	ahead        store.AheadWriter // nil unless large appends can be stored in chunks
	large        *largeAppend      // the append that is being stored in chunks, or nil
	nextChunk    chan struct{}     // wakes the writer to store the next chunk; buffers one signal
	chunkRecords []store.Record    // scratch buffer for the records of one chunk

	scavenge   *scavenge     // the running scavenge, or nil
	scavenging chan struct{} // wakes the writer for the next scavenge step; buffers one signal

	// wake signals that requests are queued or that the writer should stop. Sends never block, and it is never closed.
	wake chan struct{}
	// exited is closed when the writer goroutine exits. No request is answered after that.
	exited chan struct{}
	pool   sync.Pool // recycles *Request values

	mu      sync.Mutex
	waiting []*Request
	closed  bool
}

// maxBatch limits the number of requests in one commit, so that the first request in a long queue is answered promptly.
const maxBatch = 1024

// Request asks the writer to change the log. The writer owns everything that it refers to.
type Request struct {
	Origin
	User  *access.User    // set if the writer has to check a permission
	Write messages.Append // deletes and transactions use the stream and the expected version
	Body  []byte          // the memory that Write refers to
	Hard  bool            // for a delete: it is a hard delete
	GRPC  bool            // it came over gRPC
	links *LinkBatch      // links written by a projection; set instead of Write
	local bool            // a follower must reject the request instead of forwarding it

	several      *Several // set instead of Write for a multi-stream append
	replyAtStart bool     // reply when the scavenge starts; old versions otherwise reply when it ends
	Outcome
}

// maxPooledBuffer limits the size of the buffers that a pooled request keeps for reuse. Larger buffers are dropped.
const maxPooledBuffer = 64 << 10

func newWriter(s *Node, newID func() uuid.UUID) *writer {
	w := &writer{
		node:     s,
		store:    s.Store,
		ids:      store.NewIDs(store.IDsLimit),
		newID:    newID,
		end:      s.Store.Tip().End,
		wake:     make(chan struct{}, 1),
		timeouts: newTimeoutQueue(),

		transactions: newTransactions(maxTransactionBytes),
		scavenging:   make(chan struct{}, 1),
		nextChunk:    make(chan struct{}, 1),
		exited:       make(chan struct{}),
	}

	w.pool.New = func() any { return new(Request) }
	if s.member != nil {
		w.replication = newReplication(s.member)
	} else {
		w.ahead, _ = s.Store.(store.AheadWriter)
	}
	return w
}

// NewRequest returns an empty request from a pool. The caller must pass it to Submit or Release.
func (n *Node) NewRequest() *Request { return n.writer.pool.Get().(*Request) }

// Release returns a request to the pool. Call it only for a request that was not submitted.
func (n *Node) Release(r *Request) { n.writer.release(r) }

// Submit queues requests for the writer. The queue is unbounded, so each session must limit its own requests.
func (n *Node) Submit(requests ...*Request) {
	w := n.writer
	w.mu.Lock()
	w.waiting = append(w.waiting, requests...)
	w.mu.Unlock()
	wake.Up(w.wake)
}

// release resets a request and returns it to the pool, keeping its buffers unless they are large.
func (w *writer) release(r *Request) {
	clear(r.Write.Events)
	kept := Request{Body: r.Body[:0], Write: messages.Append{Events: r.Write.Events[:0]}}
	if cap(kept.Body) > maxPooledBuffer || cap(kept.Write.Events) > maxPooledBuffer/64 {
		kept = Request{}
	}

	*r = kept
	w.pool.Put(r)
}

// close tells the writer goroutine to exit. No more requests may be submitted.
func (w *writer) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	wake.Up(w.wake)
}

func (w *writer) run() {
	defer close(w.exited)
	defer w.timeouts.timer.Stop()

	var clusterChanged <-chan struct{}
	var overdue <-chan time.Time
	if w.replication != nil {
		defer w.replication.timer.Stop()
		clusterChanged, overdue = w.replication.member.changed, w.replication.timer.C
	}

	var taken []*Request
	for {
		select {
		case <-w.wake:
		case <-clusterChanged:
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
		case <-w.nextChunk:
			w.storeChunk()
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
			batch = w.postponeConflicting(batch)
			if len(batch) > 0 {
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

// commit validates a batch of requests, stores their events and replies. In a cluster, the replies wait for
// replication.
func (w *writer) commit(batch []*Request) {
	if w.replication != nil {
		w.propose(batch)
		return
	}

	if err := w.stageAndCommit(batch); err != nil {
		w.failBatch(batch, err)
		return
	}

	w.notifyCommit()
	w.replyAll(batch)
}

// replyAll replies to the requests of a committed batch. If one of them asked for a scavenge, it starts that scavenge.
func (w *writer) replyAll(batch []*Request) {
	for _, r := range batch {
		switch {
		case r.Answer.Result == messages.CommitTimeout:
			w.replyAtTimeout(r)
		case w.scavenge != nil && w.scavenge.request == r:
			w.runScavenge()
			if r.Scavenged != nil { // a reply is already prepared, so send it without waiting for the scavenge
				w.scavenge.request = nil
				w.reply(r)
			}
		default:
			w.reply(r)
		}
	}
	w.flush()
}

// stageAndCommit validates a batch of requests and commits their events to the local store.
func (w *writer) stageAndCommit(batch []*Request) error {
	if err := w.stageAll(batch); err != nil {
		return err
	}
	return w.store.Commit()
}

// stageAll starts a new batch, validates each request in order, and stages the events of the accepted requests.
func (w *writer) stageAll(batch []*Request) error {
	w.beginBatch()
	if w.fatal != nil {
		return w.fatal
	}

	// Load the event IDs' cache entries into the CPU cache up front, which speeds up the duplicate checks below.
	for _, r := range batch {
		for i := range r.Write.Events {
			w.ids.Prefetch(r.Write.Events[i].ID)
		}
	}

	for _, r := range batch {
		w.assignIDs(r.Write.Events)
		if err := w.serve(r); err != nil {
			return err
		}
	}
	return nil
}

// beginBatch resets the per-batch state, and records what a rollback needs to restore.
func (w *writer) beginBatch() {
	w.streams = w.streams[:0]
	w.batchTime = w.node.Now()
	w.idsMark = w.ids.Savepoint()
}

// notifyCommit tells the Node.OnCommit callbacks which streams have new events. Call it after each batch is stored.
func (w *writer) notifyCommit() {
	w.transactions.endBatch(true)
	for _, f := range w.commitCallbacks {
		f(w.streams)
	}

	if w.storeFailing {
		w.storeFailing = false
		w.node.Log.LogAttrs(context.Background(), slog.LevelInfo, "the database accepts writes again")
	}
}

// serve validates one request and stages its events. It only prepares the reply, which is sent after the commit.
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

// rules returns the version-specific behavior for a request, which differs between gRPC and the other protocols.
func (w *writer) rules(r *Request) *Rules {
	if r.GRPC {
		return w.node.GRPCRules
	}
	return w.node.Dialect
}

// staged returns a view of the log that also includes the records that are not committed yet.
func (w *writer) staged() View {
	return w.node.viewAt(store.Staged, 0)
}

// stage adds an event to the current uncommitted batch and returns its log position.
func (w *writer) stage(stream string, number int64, e *messages.NewEvent) (int64, error) {
	position := w.end
	w.staging[0] = w.record(stream, number, e)
	return position, w.stageRecords(recordSize(stream, e), w.staging[:])
}

// stageRecords adds records to the current batch and advances the end of the log by size bytes. In a cluster, it also
// collects them for replication.
func (w *writer) stageRecords(size int64, records []store.Record) error {
	w.end += size
	if w.replication != nil {
		w.replication.records = append(w.replication.records, records...)
	}
	return w.put(records)
}

// put stages records for the next commit. It also remembers their event IDs, to detect retries, and their streams, to
// notify subscribers. Before the call, set w.end to the log position at which these records end.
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
			w.ids.Add(r.ID, store.EventRef{Stream: r.Stream, Number: r.Number})
		}
		if n := len(w.streams); n == 0 || w.streams[n-1] != r.Stream {
			w.streams = append(w.streams, r.Stream)
		}
	}
	return nil
}

// stagePlaceholder reserves size bytes of the log with a record that holds no event, and returns its position.
func (w *writer) stagePlaceholder(kind store.Kind, size int64) (int64, error) {
	position := w.end
	w.staging[0] = store.Record{Kind: kind, Commit: position, Prepare: position}
	return position, w.stageRecords(size, w.staging[:])
}

// record encodes a new event as a log record, positioned at the current end of the log.
func (w *writer) record(stream string, number int64, e *messages.NewEvent) store.Record {
	contentType := int32(0)
	if e.ContentType == 1 {
		contentType = 1
	}
	ticks := messages.Ticks(w.batchTime)

	// As in EventStoreDB, the metadata gets the content type of the data, and missing metadata reads back as empty.
	event := messages.EventRecord{
		Stream:       stream,
		Number:       number,
		ID:           e.ID,
		Type:         e.Type,
		ContentType:  contentType,
		MetadataType: contentType,
		Data:         e.Data,
		Metadata:     e.Metadata,
		Created:      ticks,
		CreatedEpoch: w.batchTime.UnixMilli(),
	}
	return store.Record{
		Stream:  stream,
		Number:  number,
		ID:      e.ID,
		Type:    e.Type,
		Commit:  w.end,
		Prepare: w.end,
		Created: ticks,
		Encoded: w.arena.encode(&event),
	}
}

// recordSize returns how many bytes an event occupies in EventStoreDB's log, so that our positions advance in the same
// way. The formula was measured on a real server.
func recordSize(stream string, e *messages.NewEvent) int64 {
	const fixed = 88
	return int64(fixed + protowire.SizeBytes(len(stream)) + protowire.SizeBytes(len(e.Type)) + len(e.Data) + len(e.Metadata))
}

// commitSize is the size of the record that commits a transaction.
const commitSize = 66

// prepareEnd returns the log position at which an event's record ends, not counting any separate commit record.
func prepareEnd(r *store.Record) (int64, error) {
	var e messages.EventRecord
	err := e.Decode(r.Encoded, nil)
	return r.Prepare + recordSize(r.Stream, &messages.NewEvent{Type: e.Type, Data: e.Data, Metadata: e.Metadata}), err
}

// arena carves the buffers for encoded events out of large blocks, to avoid one allocation per event.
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
		return slices.Clip(b)
	}

	if size > len(a.free) {
		a.free = make([]byte, arenaBlock)
	}
	b := e.AppendTo(a.free[:0:size])
	a.free = a.free[len(b):]
	return slices.Clip(b)
}
