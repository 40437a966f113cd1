package core

import (
	"container/list"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// maxTransactionBytes limits the memory used by all transactions together. It is twice the largest TCP frame. Clients
// can leave transactions open forever, so the least recently used ones are evicted at this limit.
const maxTransactionBytes = 128 << 20

// transactionSize is an upper bound on the fixed memory overhead of one transaction, or of one event in it.
const transactionSize = 256

// transaction holds the state of a client's transaction. It is kept after the commit, so that the commit can be
// retried.
type transaction struct {
	id       int64 // log position of the transaction's start record
	stream   string
	expected int64
	// events buffers the events until the commit. Until then, each record's Number is its index in this slice, and its
	// Prepare is the log position at which it was written.
	events          []store.Record
	commitAttempted bool // a commit was attempted, so later events are discarded

	done        bool  // the commit succeeded, and the events are in the stream
	first, last int64 // event numbers that the commit assigned

	size int
	used *list.Element
}

// transactions is an LRU cache of open and recently committed transactions. Only the writer goroutine may use it.
type transactions struct {
	limit int
	size  int
	byID  map[int64]*transaction
	used  list.List // ordered from least to most recently used

	touched []*transaction // the transactions that the current batch has used
}

func newTransactions(limit int) transactions {
	return transactions{limit: limit, byID: make(map[int64]*transaction)}
}

// find returns the transaction with the given ID and marks it as recently used. It returns nil if the ID is unknown.
func (all *transactions) find(id int64) *transaction {
	t := all.byID[id]
	if t != nil {
		all.used.MoveToBack(t.used)
		all.touched = append(all.touched, t)
	}
	return t
}

// endBatch must be called after each batch of writes. If the batch was not stored, it drops the transactions that the
// batch used, because their buffered events may no longer match the log.
func (all *transactions) endBatch(stored bool) {
	for _, t := range all.touched {
		if !stored && all.byID[t.id] == t {
			all.evict(t)
		}
	}

	clear(all.touched)
	all.touched = all.touched[:0]
}

func (all *transactions) evict(t *transaction) {
	all.used.Remove(t.used)
	delete(all.byID, t.id)
	all.size -= t.size
	t.events = nil
}

func (all *transactions) add(t *transaction) {
	t.used = all.used.PushBack(t)
	all.byID[t.id] = t
	all.touched = append(all.touched, t)
	all.addSize(t, transactionSize+len(t.stream))
}

func (all *transactions) addEvent(t *transaction, r store.Record) {
	t.events = append(t.events, r)
	all.addSize(t, transactionSize+len(r.Type)+len(r.Encoded))
}

// committed marks a transaction as committed and frees its buffered events, which are now in the log.
func (all *transactions) committed(t *transaction, first, last int64) {
	t.done = true
	t.first = first
	t.last = last
	t.events = nil
	all.addSize(t, transactionSize+len(t.stream)-t.size)
}

// addSize adjusts the memory counted for t. It then evicts the least recently used transactions until the total is
// within the limit.
func (all *transactions) addSize(t *transaction, by int) {
	if all.byID[t.id] != t {
		return // t has already been evicted
	}

	t.size += by
	all.size += by
	for all.size > all.limit {
		all.evict(all.used.Front().Value.(*transaction))
	}
}
