package core

import (
	"container/list"

	"github.com/goeventstore/eventstore/server/internal/store"
)

// maxTransactionBytes bounds the memory of transactions that are not committed. It is twice the size of the largest
// frame. Clients can leave transactions open for ever, so the least recently used ones are forgotten.
const maxTransactionBytes = 128 << 20

// transactionSize is an upper bound for the memory of a transaction, or of an event in it, without its strings and data.
const transactionSize = 256

// transaction is a transaction that can be committed, or has been.
type transaction struct {
	id       int64 // the position of its first record
	stream   string
	expected int64
	// events have their own positions in Prepare. Number is the index in the transaction.
	events []store.Record
	ended  bool // there was an attempt to commit: later events are not part of the transaction

	done        bool  // it is committed, and its events are in the stream
	first, last int64 // the numbers of these events

	size int
	used *list.Element
}

// transactions are those that the server knows. Only the writer uses them.
type transactions struct {
	limit int
	size  int
	byID  map[int64]*transaction
	used  list.List // the most recently used one is at the back

	touched []*transaction // used by the current batch
}

func newTransactions(limit int) transactions {
	return transactions{limit: limit, byID: make(map[int64]*transaction)}
}

// find returns the transaction with an id, nil if there is none.
func (all *transactions) find(id int64) *transaction {
	t := all.byID[id]
	if t != nil {
		all.used.MoveToBack(t.used)
		all.touched = append(all.touched, t)
	}
	return t
}

// endBatch is called after each batch. If the batch was not stored, the transactions that it used are forgotten,
// because their events are not known.
func (all *transactions) endBatch(stored bool) {
	for _, t := range all.touched {
		if !stored && all.byID[t.id] == t {
			all.forget(t)
		}
	}
	clear(all.touched)
	all.touched = all.touched[:0]
}

func (all *transactions) forget(t *transaction) {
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

// addEvent adds an event to a transaction.
func (all *transactions) addEvent(t *transaction, r store.Record) {
	t.events = append(t.events, r)
	all.addSize(t, transactionSize+len(r.Type)+len(r.Encoded))
}

// committed releases the events of a transaction, which are in the log now.
func (all *transactions) committed(t *transaction, first, last int64) {
	t.done, t.first, t.last, t.events = true, first, last, nil
	all.addSize(t, transactionSize+len(t.stream)-t.size)
}

// addSize adds to the size of a transaction. If all of them are too large, it forgets the least recently used ones.
func (all *transactions) addSize(t *transaction, by int) {
	if all.byID[t.id] != t {
		return // it was forgotten while events were added
	}
	t.size += by
	all.size += by
	for all.size > all.limit {
		all.forget(all.used.Front().Value.(*transaction))
	}
}
