package core

import (
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// startTransaction opens a transaction. As in EventStoreDB, its ID is the log position of its start record. The
// expected version is not checked until the commit.
func (w *writer) startTransaction(r *Request) error {
	if r.Answer.Result != messages.Success {
		return nil
	}

	id, err := w.stagePlaceholder(store.Pending, recordSize(r.Write.Stream, &messages.NewEvent{}))
	r.Transaction = id
	w.transactions.add(&transaction{id: id, stream: r.Write.Stream, expected: r.Write.Expected})
	return err
}

// writeTransaction adds events to a transaction, which buffers them until the commit. If the client has already sent
// the commit, the events are discarded. The write still reports success, as in EventStoreDB.
func (w *writer) writeTransaction(r *Request) error {
	t := w.transactions.find(r.Transaction)
	switch {
	case w.node.Dialect.Generation >= Generation20 && (t == nil || !w.node.Access.Allowed(r.User, t.stream, access.Write)):
		r.Answer = RejectedWrite(messages.AccessDenied, -1)
		return nil
	case t == nil:
		return nil // before 20.6, a write to an unknown transaction succeeds and its events are discarded
	}

	for i := range r.Write.Events {
		e := &r.Write.Events[i]
		if !t.commitAttempted {
			w.transactions.addEvent(t, w.record(t.stream, int64(len(t.events)), e))
		}
		if _, err := w.stagePlaceholder(store.Pending, recordSize(t.stream, e)); err != nil {
			return err
		}
	}
	return nil
}

// commitTransaction validates and stages a transaction's events as a single append, using the expected version given
// when the transaction started.
func (w *writer) commitTransaction(r *Request) error {
	t := w.transactions.find(r.Transaction)
	if t == nil || !w.node.Access.Allowed(r.User, t.stream, access.Write) {
		r.Answer = RejectedWrite(messages.AccessDenied, -1)
		return nil
	}

	// The first commit attempt closes the transaction to new events, even if it fails. Each attempt gets a log record.
	t.commitAttempted = true
	if _, err := w.stagePlaceholder(store.Pending, recordSize(t.stream, &messages.NewEvent{})); err != nil {
		return err
	}

	records, err := w.transactionRecords(t)
	if err != nil {
		return err
	}
	events := make([]messages.NewEvent, len(records))
	for i := range records {
		events[i].ID = records[i].ID
	}
	d, err := w.decide(w.node.Dialect, t.stream, t.expected, events)
	if err != nil {
		return err
	}

	switch d.result {
	case streamDeleted:
		r.Answer = RejectedWrite(messages.StreamDeleted, -1)
	case wrongVersion:
		r.Answer = RejectedWrite(messages.WrongExpectedVersion, d.info.Last)
	case idempotent, uncommittedRetry:
		// The client has sent the same commit twice. Report success, even if the original is not stored yet.
		// EventStoreDB would have finished the original by now, so it reports success too.
		r.Answer, err = w.repeatedWrite(w.rules(r), t.stream, &d)
		return err
	default:
		return w.appendTransaction(r, t, &d, records)
	}
	return nil
}

// appendTransaction stages the events of a validated transaction. Each event keeps the prepare position at which it was
// written, and all of them share the position of the commit record.
func (w *writer) appendTransaction(r *Request, t *transaction, d *decision, records []store.Record) error {
	undeletion, err := w.undeletionFor(t.stream, d)
	if err != nil {
		return err
	}

	commit := w.end
	first, last := d.info.Last+1, d.info.Last+int64(len(records))
	for i := range records {
		records[i].Commit = commit
		if err := w.renumber(&records[i], first+int64(i)); err != nil {
			return err
		}
	}

	if len(records) == 0 {
		records = []store.Record{{Kind: store.EmptyCommit, Commit: commit, Prepare: commit}}
	}
	if err := w.stageRecords(commitSize, records); err != nil {
		return err
	}

	w.transactions.committed(t, first, last)
	r.Answer = completed(first, last, commit)
	if undeletion.stream != "" {
		return w.undelete(undeletion)
	}
	return nil
}

// transactionRecords returns a transaction's events: from memory before its commit, and from the log afterward.
func (w *writer) transactionRecords(t *transaction) ([]store.Record, error) {
	if !t.done {
		return append([]store.Record(nil), t.events...), nil
	}

	var records []store.Record
	err := w.store.Events(t.stream, t.first, t.last, store.Staged, func(r *store.Record) bool {
		records = append(records, *r)
		return true
	})
	return records, err
}

// renumber sets the event number of a record.
func (w *writer) renumber(r *store.Record, number int64) error {
	var e messages.EventRecord
	if err := e.Decode(r.Encoded, nil); err != nil {
		return err
	}
	e.Number = number
	r.Number = number
	r.Encoded = w.arena.encode(&e)
	return nil
}
