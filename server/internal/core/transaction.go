package core

import (
	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// startTransaction begins a transaction. Its id is the position of the record that a real server writes here. The
// expected version is checked by the commit.
func (w *writer) startTransaction(r *Request) error {
	if r.Answer.Result != messages.Success {
		return nil
	}
	id, err := w.stagePlaceholder(store.Pending, recordSize(r.Write.Stream, &messages.NewEvent{}))
	r.Transaction = id
	w.transactions.add(&transaction{id: id, stream: r.Write.Stream, expected: r.Write.Expected})
	return err
}

// writeTransaction keeps the events of a write until the commit. As on a real server, a write after a commit succeeds
// and its events are lost. So does a write to an unknown transaction, which versions from 20.6 on refuse.
func (w *writer) writeTransaction(r *Request) error {
	t := w.transactions.find(r.Transaction)
	switch {
	case w.node.Dialect.Generation >= Generation20 && (t == nil || !w.node.Access.Allowed(r.User, t.stream, access.Write)):
		r.Answer = RefusedWrite(messages.AccessDenied, -1)
		return nil
	case t == nil:
		return nil
	}
	now := w.batchTime
	for i := range r.Write.Events {
		e := &r.Write.Events[i]
		if !t.ended {
			w.transactions.addEvent(t, w.record(t.stream, int64(len(t.events)), e, now))
		}
		if _, err := w.stagePlaceholder(store.Pending, recordSize(t.stream, e)); err != nil {
			return err
		}
	}
	return nil
}

// commitTransaction decides a transaction like one write of all its events with the expected version of its start. The
// first commit ends the transaction, even if it fails: events that are written later are not part of it.
func (w *writer) commitTransaction(r *Request) error {
	t := w.transactions.find(r.Transaction)
	if t == nil || !w.node.Access.Allowed(r.User, t.stream, access.Write) {
		r.Answer = RefusedWrite(messages.AccessDenied, -1)
		return nil
	}
	t.ended = true
	if _, err := w.stagePlaceholder(store.Pending, recordSize(t.stream, &messages.NewEvent{})); err != nil { // the record of the attempt to commit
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
	switch d.verdict {
	case streamDeleted:
		r.Answer = RefusedWrite(messages.StreamDeleted, -1)
	case wrongVersion:
		r.Answer = RefusedWrite(messages.WrongExpectedVersion, d.info.Last)
	case idempotent, undecided: // a real server commits in two steps, and has finished the first commit when it decides the second
		r.Answer, err = w.repeatedWrite(w.rules(r), t.stream, &d)
		return err
	default:
		return w.appendTransaction(r, t, &d, records)
	}
	return nil
}

// appendTransaction stages the events of a transaction. They keep their own positions, and their commit position is
// that of the commit record.
func (w *writer) appendTransaction(r *Request, t *transaction, d *decision, records []store.Record) error {
	now := w.batchTime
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
		records = []store.Record{{Kind: store.Void, Commit: commit, Prepare: commit}}
	}
	if err := w.stageRecords(commitSize, records); err != nil {
		return err
	}
	w.transactions.committed(t, first, last)
	r.Answer = completed(first, last, commit)
	if undeletion.stream != "" {
		return w.undelete(undeletion, now)
	}
	return nil
}

// transactionRecords returns the events of a transaction. After the commit they are read from the log.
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
	r.Number, r.Encoded = number, w.arena.encode(&e)
	return nil
}
