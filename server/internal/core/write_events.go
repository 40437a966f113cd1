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

// The limits for the data, the metadata and two bytes for each character of the type, see Rules.fits.
const (
	maxRecordSize = 16 << 20
	maxEventSize  = maxRecordSize - 10_000
)

// Error messages of failed writes.
const (
	textWrongVersion   = "Wrong expected version."
	textStreamDeleted  = "Stream is deleted."
	textAccessDenied   = "Access denied."
	textCommitTimeout  = "Commit phase timeout."
	textForwardTimeout = "Forwarding timeout"
)

// ValidWrite reports whether a write is valid, whatever is in the log. It also replaces bytes in names that are not
// UTF-8.
func (d *Rules) ValidWrite(m *messages.Append) bool {
	m.Stream = dotnet.DecodeUTF8(m.Stream)
	if m.Stream == "" || m.Stream == metaPrefix || m.Expected == ExpectInvalid || m.Expected < ExpectStreamExists {
		return false
	}
	return d.ValidEvents(m.Events)
}

// ValidEvents reports whether events are valid, whatever is in the log. It also replaces bytes in their types that are
// not UTF-8.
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

// fits reports whether an event is small enough. From 20.6 to 23.10 a real server compares only the data with
// maxEventSize. Its writer then fails on a record above maxRecordSize, which is refused here.
func (d *Rules) fits(e *messages.NewEvent) bool {
	size := EventSize(e)
	if d.Generation >= Generation20 && d.Generation <= Generation2310 {
		return len(e.Data) <= maxEventSize && size <= maxRecordSize
	}
	return size <= maxEventSize
}

// verdict is the decision about a write.
type verdict uint8

const (
	appendAll verdict = iota
	idempotent
	undecided // it repeats events that are not committed yet
	wrongVersion
	streamDeleted
)

// decision is a verdict and what is needed to carry it out.
type decision struct {
	verdict     verdict
	info        StreamInfo
	first, last int64 // the events that the write repeats
	newest      int64 // the highest of their numbers
}

// decide decides a write, or a delete, which counts as a write of one event. A write is idempotent if its events are in
// the log already.
func (w *writer) decide(rules *Rules, stream string, expected int64, events []messages.NewEvent) (decision, error) {
	info, err := w.staged().Info(stream)
	if err != nil {
		return decision{}, err
	}
	d := decision{info: info}
	// The metastream of a hard-deleted stream stays writable if it was ever written.
	if info.head.Tombstoned || (info.Deleted && info.Last < 0) {
		d.verdict = streamDeleted
		return d, nil
	}
	if expected == ExpectStreamExists {
		switch {
		case info.softDeleted:
			d.verdict = streamDeleted
			return d, nil
		case info.Last < 0 && info.head.Meta < 0:
			d.verdict = wrongVersion
			return d, nil
		}
	}
	switch {
	case expected == ExpectAny || expected == ExpectStreamExists:
		err = w.decideAny(&d, stream, events)
		// Over TCP, a real server never replies to a write whose last event is before its first one.
		if d.verdict == idempotent && d.last < d.first && rules != w.node.GRPCRules {
			d.verdict = wrongVersion
		}
	case expected < info.Last:
		err = w.decideBehind(&d, stream, expected, events)
	case expected > info.Last: // the ids do not matter here
		d.verdict = wrongVersion
	}
	if d.verdict == idempotent && err == nil {
		var committed store.Head
		committed, err = w.store.Head(stream, w.store.Tip().Commit)
		if committed.Last < max(d.last, d.newest) {
			d.verdict = undecided
		}
	}
	return d, err // appendAll if nothing else was decided: the ids do not matter
}

// idsOfWrite is how many ids the writer remembers of a write. A write may be so large that all of its ids would take
// the place of those of every other recent write. The log has the rest.
const idsOfWrite = 1000

// decideAny decides a write without an exact expected version. It is idempotent if the remembered ids say that its
// events are in the stream.
func (w *writer) decideAny(d *decision, stream string, events []messages.NewEvent) error {
	for i := range events[:min(len(events), idsOfWrite)] {
		place, known := w.ids.Find(events[i].ID)
		if !known || place.Stream != stream {
			if i > 0 {
				d.verdict = wrongVersion
			}
			return nil
		}
		if i == 0 {
			d.first = place.Number
		}
		d.last, d.newest = place.Number, max(d.newest, place.Number)
	}
	same, err := w.hasRest(stream, d.last+1, d.info.Last, events)
	d.last += int64(max(0, len(events)-idsOfWrite))
	switch {
	case len(events) == 0:
	case !same:
		d.verdict = wrongVersion
	default:
		d.verdict = idempotent
	}
	return err
}

// hasRest reports whether the events of a stream from number first on are those of a write after its first idsOfWrite
// ones. last is the end of the stream. Events that a scavenge has removed are not compared.
func (w *writer) hasRest(stream string, first, last int64, events []messages.NewEvent) (same bool, err error) {
	if len(events) <= idsOfWrite {
		return true, nil
	}
	events = events[idsOfWrite:]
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

// decideBehind decides a write whose expected version is lower than the last event. It is idempotent if its events are
// the ones that follow the expected version.
func (w *writer) decideBehind(d *decision, stream string, expected int64, events []messages.NewEvent) error {
	d.verdict = wrongVersion
	if len(events) == 0 {
		return nil
	}
	for i := range events[:min(len(events), idsOfWrite)] {
		number := expected + 1 + int64(i)
		same, err := w.hasIDAt(events[i].ID, stream, number)
		if err != nil {
			return err
		}
		if !same {
			if i == 0 && expected == ExpectNoStream && d.info.softDeleted {
				d.verdict = appendAll
			}
			return nil
		}
	}
	if same, err := w.hasRest(stream, expected+1+idsOfWrite, d.info.Last, events); err != nil || !same {
		return err
	}
	d.verdict = idempotent
	d.first, d.last = expected+1, expected+int64(len(events))
	return nil
}

// hasIDAt reports whether the event of a stream with a number has this id.
func (w *writer) hasIDAt(id uuid.UUID, stream string, number int64) (same bool, err error) {
	if place, known := w.ids.Find(id); known && place.Number == number && place.Stream == stream {
		return true, nil
	}
	err = w.store.Events(stream, number, number, store.Staged, func(r *store.Record) bool {
		same = r.ID == id
		return false
	})
	return same, err
}

// append decides a write and stages its events.
func (w *writer) append(r *Request) error {
	d, err := w.decide(w.rules(r), r.Write.Stream, r.Write.Expected, r.Write.Events)
	if err != nil {
		return err
	}
	if rules := w.node.Dialect; len(r.Write.Events) == 0 && rules.Kurrent && !rules.NoAppendRecords { // both came with 26.0.3
		d.acceptDeleted(r.Write.Expected)
	}
	return w.carryOut(r, &d)
}

// acceptDeleted changes the decision about a write without events to that of versions from 26.0.3 on. For them it is a
// check, which a deleted stream passes with NoStream. It still undeletes a soft-deleted one.
func (d *decision) acceptDeleted(expected int64) {
	switch {
	case d.verdict == streamDeleted && d.info.Deleted:
		if expected == ExpectAny || expected == ExpectNoStream || expected == messages.DeletedNumber {
			d.verdict, d.info.Last, d.info.softDeleted = appendAll, messages.DeletedNumber, false
		}
	case d.info.softDeleted && expected == ExpectNoStream:
		d.verdict = appendAll
	}
}

// carryOut stages the events of a write, or says why it does not.
func (w *writer) carryOut(r *Request, d *decision) (err error) {
	switch d.verdict {
	case streamDeleted:
		r.Answer = RefusedWrite(messages.StreamDeleted, -1)
	case wrongVersion:
		r.Answer = RefusedWrite(messages.WrongExpectedVersion, d.info.Last)
	case idempotent:
		r.Answer, err = w.repeatedWrite(w.rules(r), r.Write.Stream, d)
	case undecided:
		r.Answer = RefusedWrite(messages.CommitTimeout, -1)
	default:
		err = w.appendEvents(r, d)
	}
	return err
}

// appendEvents stages the events of a write, and then new metadata if the write undeletes the stream.
func (w *writer) appendEvents(r *Request, d *decision) error {
	m := &r.Write
	now := w.batchTime
	undeletion, err := w.undeletionFor(m.Stream, d)
	if err != nil {
		return err
	}
	first, last := d.info.Last+1, d.info.Last+int64(len(m.Events))
	var position int64
	if len(m.Events) == 0 {
		position, err = w.stagePlaceholder(store.Blank, recordSize(m.Stream, &messages.NewEvent{})) // a write without events takes a position too
	}
	for i := range m.Events {
		if err == nil {
			w.skipIDs = i >= idsOfWrite
			position, err = w.stage(m.Stream, first+int64(i), &m.Events[i], now)
		}
	}
	w.skipIDs = false
	if err == nil && undeletion.stream != "" {
		err = w.undelete(undeletion, now)
	}
	r.Answer = completed(first, last, position)
	return err
}

// repeatedWrite returns the reply to an idempotent write. Older versions do not say where the events are. Newer ones
// give the position at which the last one was written, unless it is hidden. In a transaction that is before the commit.
func (w *writer) repeatedWrite(rules *Rules, stream string, d *decision) (messages.AppendCompleted, error) {
	position := int64(-1)
	if rules.Generation < Generation20 || d.info.softDeleted || d.last < d.info.Min {
		return completed(d.first, d.last, position), nil
	}
	oldest, err := w.staged().oldestReadable(&d.info)
	if err != nil { // $maxAge is so large that no event can be read
		oldest = math.MaxInt64
	}
	err = w.store.Events(stream, d.last, d.last, store.Staged, func(r *store.Record) bool {
		if r.Created >= oldest {
			position = r.Prepare
		}
		return false
	})
	return completed(d.first, d.last, position), err
}

// completed returns the reply to a successful write.
func completed(first, last, position int64) messages.AppendCompleted {
	return messages.AppendCompleted{
		First: first, Last: last,
		HasPosition: true, Prepare: position, Commit: position,
		HasCurrent: true,
	}
}

// RefusedWrite returns the reply to a failed write. current is the last event number of the stream.
func RefusedWrite(result messages.OperationResult, current int64) messages.AppendCompleted {
	return messages.AppendCompleted{
		Result: result, Message: refusal(result),
		First: messages.FailedNumber, Last: messages.FailedNumber,
		HasPosition: true, Prepare: messages.FailedNumber, Commit: 0,
		HasCurrent: true, CurrentVersion: current,
	}
}

func refusal(result messages.OperationResult) string {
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
