package core

import (
	"math"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// Expected versions with a special meaning.
const (
	ExpectAny          int64 = -2
	ExpectNoStream     int64 = -1
	ExpectStreamExists int64 = -4
	ExpectInvalid      int64 = -3
)

// These limits cap the size of one event: its data, its metadata, and two bytes for each character of its type.
const (
	maxRecordSize = 16 << 20
	MaxEventSize  = maxRecordSize - 10_000
)

// Error messages of failed writes.
const (
	textWrongVersion   = "Wrong expected version."
	textStreamDeleted  = "Stream is deleted."
	textAccessDenied   = "Access denied."
	textCommitTimeout  = "Commit phase timeout."
	textForwardTimeout = "Forwarding timeout"
)

// ValidWrite reports whether a write is well formed, without looking at the log. It also replaces invalid UTF-8 in the
// stream name and the event types.
func (d *Rules) ValidWrite(m *messages.Append) bool {
	m.Stream = dotnet.DecodeUTF8(m.Stream)
	if m.Stream == "" || m.Stream == metaPrefix || m.Expected == ExpectInvalid || m.Expected < ExpectStreamExists {
		return false
	}
	return d.ValidEvents(m.Events)
}

// ValidEvents reports whether events are well formed. It also replaces invalid UTF-8 in their types.
func (d *Rules) ValidEvents(events []messages.NewEvent) bool {
	for i := range events {
		e := &events[i]
		e.Type = dotnet.DecodeUTF8(e.Type)
		if e.ID == (uuid.UUID{}) || e.Type == "" || !d.fits(e) {
			return false
		}
	}
	return true
}

// fits reports whether an event is within the size limit of the emulated version.
func (d *Rules) fits(e *messages.NewEvent) bool {
	size := EventSize(e)
	if d.Generation >= Generation20 && d.Generation <= Generation2310 {
		// EventStoreDB 20.6 to 23.10 validates only the size of the event's data. Check the total size as well, because
		// those versions fail later, when they try to store an event that does not fit in a log record.
		return len(e.Data) <= MaxEventSize && size <= maxRecordSize
	}
	return size <= MaxEventSize
}

// checkResult is the outcome of checking a write's expected version and event IDs against the log.
type checkResult uint8

const (
	accepted         checkResult = iota // the write is accepted
	idempotent                          // the write is a retry of events that are already committed
	uncommittedRetry                    // the write is a retry of events that are staged but not yet committed
	wrongVersion
	streamDeleted
)

// decision holds the result of validating a write, along with the stream state needed to act on it.
type decision struct {
	result      checkResult
	info        StreamInfo
	first, last int64 // for a retry, the numbers that its first and last events already have
	newest      int64 // for a retry, the highest number among its events; they may be out of order
}

// decide checks a write against the current state of its stream, without staging anything. The write is accepted,
// rejected, or recognized as a retry because its events are already in the log. A delete is checked as a write of one
// event.
func (w *writer) decide(rules *Rules, stream string, expected int64, events []messages.NewEvent) (decision, error) {
	info, err := w.staged().Info(stream)
	if err != nil {
		return decision{}, err
	}

	d := decision{info: info}
	// Reject writes to a hard-deleted stream. Reject writes to its metadata too, unless it already has some metadata.
	if info.head.Tombstoned || (info.Deleted && info.Last < 0) {
		d.result = streamDeleted
		return d, nil
	}
	if expected == ExpectStreamExists {
		switch {
		case info.softDeleted:
			d.result = streamDeleted
			return d, nil
		case info.Last < 0 && info.head.Meta < 0:
			d.result = wrongVersion
			return d, nil
		}
	}

	switch {
	case expected == ExpectAny || expected == ExpectStreamExists:
		err = w.decideAny(&d, stream, events)
		// Reject a retry that has reordered its events: say A, B were stored, and the client now sends B, A. Over TCP,
		// EventStoreDB never answers such a write, but we don't want the client to hang.
		if d.result == idempotent && d.last < d.first && rules != w.node.GRPCRules {
			d.result = wrongVersion
		}
	case expected < info.Last:
		err = w.decideStale(&d, stream, expected, events)
	case expected > info.Last: // the stream has not reached that version, so this cannot be a retry
		d.result = wrongVersion
	}

	// A retry can be acknowledged only if the original write has been committed.
	if d.result == idempotent && err == nil {
		var committed store.Head
		committed, err = w.store.Head(stream, w.store.Tip().Commit)
		if committed.Last < max(d.last, d.newest) {
			d.result = uncommittedRetry
		}
	}
	return d, err // if no check above set a result, the write is accepted, even with reused event IDs
}

// maxCachedIDs is how many event IDs of a single write are cached for duplicate detection. Without this limit, one huge
// write could evict the IDs of all other recent writes. The remaining IDs are looked up in the log.
const maxCachedIDs = 1000

// decideAny detects whether a write without an exact expected version is a retry. The write is new unless its first
// event ID is in the cache of recent writes to this stream. A retry must repeat only events that are already stored. If
// just some of them are, the write is a conflict.
func (w *writer) decideAny(d *decision, stream string, events []messages.NewEvent) error {
	for i := range events[:min(len(events), maxCachedIDs)] {
		location, known := w.ids.Find(events[i].ID)
		if !known || location.Stream != stream {
			if i > 0 {
				d.result = wrongVersion
			}
			return nil
		}

		if i == 0 {
			d.first = location.Number
		}
		d.last = location.Number
		d.newest = max(d.newest, location.Number)
	}

	same, err := w.hasUncachedEvents(stream, d.last+1, d.info.Last, events)
	d.last += int64(max(0, len(events)-maxCachedIDs))
	switch {
	case len(events) == 0:
	case !same:
		d.result = wrongVersion
	default:
		d.result = idempotent
	}
	return err
}

// hasUncachedEvents reports whether the stream already contains the tail of a long write, whose event IDs did not fit
// in the cache. The tail must lie between the event numbers first and last, and begin exactly at first. Events that a
// scavenge has removed count as matching.
func (w *writer) hasUncachedEvents(stream string, first, last int64, events []messages.NewEvent) (same bool, err error) {
	if len(events) <= maxCachedIDs {
		return true, nil
	}

	events = events[maxCachedIDs:]
	end := first + int64(len(events)) - 1
	if end > last {
		return false, nil
	}

	same = true
	err = w.staged().LendingStore().Events(stream, first, end, store.Staged, func(r *store.Record) bool {
		same = r.ID == events[r.Number-first].ID
		return same
	})
	return same, err
}

// decideStale checks a write whose expected version is older than the stream's current version. The write is a retry
// if its events are exactly the ones that follow the expected version. Otherwise it is normally a conflict.
func (w *writer) decideStale(d *decision, stream string, expected int64, events []messages.NewEvent) error {
	d.result = wrongVersion
	if len(events) == 0 {
		return nil
	}

	for i := range events[:min(len(events), maxCachedIDs)] {
		number := expected + 1 + int64(i)
		same, err := w.hasIDAt(events[i].ID, stream, number)
		if err != nil {
			return err
		}
		if !same {
			if i == 0 && expected == ExpectNoStream && d.info.softDeleted {
				d.result = accepted // a soft-deleted stream counts as nonexistent
			}
			return nil
		}
	}
	if same, err := w.hasUncachedEvents(stream, expected+1+maxCachedIDs, d.info.Last, events); err != nil || !same {
		return err
	}

	d.result = idempotent
	d.first = expected + 1
	d.last = expected + int64(len(events))
	return nil
}

// hasIDAt reports whether the stream's event with the given number has the given ID. It tries the ID cache before the
// log.
func (w *writer) hasIDAt(id uuid.UUID, stream string, number int64) (same bool, err error) {
	if location, known := w.ids.Find(id); known && location.Number == number && location.Stream == stream {
		return true, nil
	}

	err = w.store.Events(stream, number, number, store.Staged, func(r *store.Record) bool {
		same = r.ID == id
		return false
	})
	return same, err
}

// append validates an append request and stages its events.
func (w *writer) append(r *Request) error {
	d, err := w.decide(w.rules(r), r.Write.Stream, r.Write.Expected, r.Write.Events)
	if err != nil {
		return err
	}

	// From KurrentDB 26.0.3 on, an append without events can succeed on a deleted stream. That version also added the
	// AppendRecords call, so we use support for that call to recognize it.
	if rules := w.node.Dialect; len(r.Write.Events) == 0 && rules.Kurrent && !rules.NoAppendRecords {
		d.acceptDeleted(r.Write.Expected)
	}
	return w.applyDecision(r, &d)
}

// acceptDeleted lets an append without events succeed on a deleted stream, as in KurrentDB 26.0.3 and later. Such an
// append only checks the client's expectation, and a deleted stream satisfies "any" and "no stream".
func (d *decision) acceptDeleted(expected int64) {
	switch {
	case d.result == streamDeleted && d.info.Deleted:
		if expected == ExpectAny || expected == ExpectNoStream || expected == messages.DeletedNumber {
			d.result = accepted
			d.info.Last = messages.DeletedNumber
			d.info.softDeleted = false
		}
	case d.info.softDeleted && expected == ExpectNoStream:
		d.result = accepted // this undoes the soft delete, even though no events are written
	}
}

// applyDecision acts on the result of validating a write. It stages the events if the write was accepted, and sets the
// reply in every case.
func (w *writer) applyDecision(r *Request, d *decision) (err error) {
	switch d.result {
	case streamDeleted:
		r.Answer = RejectedWrite(messages.StreamDeleted, -1)
	case wrongVersion:
		r.Answer = RejectedWrite(messages.WrongExpectedVersion, d.info.Last)
	case idempotent:
		r.Answer, err = w.repeatedWrite(w.rules(r), r.Write.Stream, d)
	case uncommittedRetry:
		r.Answer = RejectedWrite(messages.CommitTimeout, -1)
	default:
		err = w.appendEvents(r, d)
	}
	return err
}

// appendEvents stages the events of an accepted write. If the stream was soft-deleted, it also stages the metadata that
// reopens it.
func (w *writer) appendEvents(r *Request, d *decision) error {
	m := &r.Write
	undeletion, err := w.undeletionFor(m.Stream, d)
	if err != nil {
		return err
	}

	first, last := d.info.Last+1, d.info.Last+int64(len(m.Events))
	var position int64
	if len(m.Events) == 0 {
		// A write without events still reports a log position to the client, so add a placeholder record for it.
		position, err = w.stagePlaceholder(store.EmptyWrite, recordSize(m.Stream, &messages.NewEvent{}))
	}
	for i := range m.Events {
		if err == nil {
			w.skipIDs = i >= maxCachedIDs
			position, err = w.stage(m.Stream, first+int64(i), &m.Events[i])
		}
	}
	w.skipIDs = false

	if err == nil && undeletion.stream != "" {
		err = w.undelete(undeletion)
	}
	r.Answer = completed(first, last, position)
	return err
}

// repeatedWrite builds the success reply for a retried write whose events are already in the log. From 20.6 on, the
// reply includes the position of the last event, unless that event is deleted, truncated or expired.
func (w *writer) repeatedWrite(rules *Rules, stream string, d *decision) (messages.AppendCompleted, error) {
	position := int64(-1)
	if rules.Generation < Generation20 || d.info.softDeleted || d.last < d.info.Min {
		return completed(d.first, d.last, position), nil
	}

	oldest, err := w.staged().oldestReadable(&d.info)
	if err != nil { // this fails only if $maxAge reaches back before the year 1; no event is readable then
		oldest = math.MaxInt64
	}
	err = w.store.Events(stream, d.last, d.last, store.Staged, func(r *store.Record) bool {
		if r.Created >= oldest {
			position = r.Prepare // in a transaction, this precedes the commit position
		}
		return false
	})
	return completed(d.first, d.last, position), err
}

// completed returns the reply to a successful write.
func completed(first, last, position int64) messages.AppendCompleted {
	return messages.AppendCompleted{
		First:       first,
		Last:        last,
		HasPosition: true,
		Prepare:     position,
		Commit:      position,
		HasCurrent:  true,
	}
}

// RejectedWrite returns the reply to a failed write. current is the last event number of the stream.
func RejectedWrite(result messages.OperationResult, current int64) messages.AppendCompleted {
	return messages.AppendCompleted{
		Result:         result,
		Message:        rejectionMessage(result),
		First:          messages.FailedNumber,
		Last:           messages.FailedNumber,
		HasPosition:    true,
		Prepare:        messages.FailedNumber,
		Commit:         0,
		HasCurrent:     true,
		CurrentVersion: current,
	}
}

func rejectionMessage(result messages.OperationResult) string {
	switch result {
	case messages.WrongExpectedVersion:
		return textWrongVersion
	case messages.StreamDeleted:
		return textStreamDeleted
	case messages.AccessDenied:
		return textAccessDenied
	case messages.CommitTimeout:
		return textCommitTimeout
	case messages.ForwardTimeout:
		return textForwardTimeout
	default:
		return ""
	}
}
