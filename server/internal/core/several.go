package core

import (
	"slices"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/dotnet"
	"github.com/goeventstore/eventstore/messages"
)

// Expected versions that only a Part may have.
const (
	ExpectSoftDeleted int64 = -5
	ExpectHardDeleted int64 = -6
)

// Several is an atomic append to several streams. The writer validates all parts before it stages any event, and stages
// all events in one batch. A batch is one commit of the store and one entry in a cluster's log, so either all events
// are stored or none.
type Several struct {
	Parts []Part // one for each stream
	Order []int  // for each event, in log order, the index of its part
}

// Part is the portion of a multi-stream append for one stream. A part without events only checks the stream's version.
type Part struct {
	messages.Append

	// The writer sets these.
	Failed bool
	// State is the number of the part's last event after a success. For a part that has failed it is the number of the
	// stream's last event, ExpectSoftDeleted or ExpectHardDeleted.
	State int64
}

// EventSize returns the size of an event as a real server counts it.
func EventSize(e *messages.NewEvent) int {
	return len(e.Data) + len(e.Metadata) + 2*dotnet.UTF16Length(e.Type)
}

// AppendSeveral submits a multi-stream append to the writer and waits for the reply. It does not check permissions, and
// only the leader accepts it. The result is WrongExpectedVersion if any part fails. Events without an ID get one. After
// an error, the writer may still use s.
func (n *Node) AppendSeveral(s *Several) (Outcome, error) {
	r := n.NewRequest()
	r.Command = messages.WriteEvents
	r.GRPC = true
	r.several = s
	r.local = true
	return n.submitAndWait(r)
}

// concerns reports whether s writes to or checks any of the given streams, or their metadata. s may be nil.
func (s *Several) concerns(streams map[string]bool) bool {
	return s != nil && slices.ContainsFunc(s.Parts, func(p Part) bool { return streams[strings.TrimPrefix(p.Stream, metaPrefix)] })
}

// appendSeveral validates a multi-stream append and stages its events. If all of the events are already in the log, the
// request is a retry and succeeds even if its version checks would now fail. If only some are, it fails.
func (w *writer) appendSeveral(r *Request) error {
	parts := r.several.Parts
	decisions := make([]decision, len(parts))
	repeated, failed := true, false
	for i := range parts {
		p := &parts[i]
		d, err := w.decidePart(p)
		if err != nil {
			return err
		}
		decisions[i] = d
		p.Failed = d.result != accepted
		p.State = d.state()
		failed = failed || p.Failed
		isRetry := d.result == idempotent || d.result == uncommittedRetry
		repeated = repeated && (len(p.Events) == 0 || isRetry)
	}

	switch {
	case repeated:
		return w.repeatSeveral(r, decisions)
	case failed:
		r.Answer = RejectedWrite(messages.WrongExpectedVersion, -1)
		return nil
	}
	return w.stageSeveral(r, decisions)
}

// decidePart validates one stream's part of a multi-stream append, after assigning any missing event IDs.
func (w *writer) decidePart(p *Part) (decision, error) {
	w.assignIDs(p.Events)

	expected := p.Expected
	if expected == ExpectSoftDeleted || expected == ExpectHardDeleted {
		expected = ExpectAny
	}
	d, err := w.decide(w.node.GRPCRules, p.Stream, expected, p.Events)

	// Handle the expectations about deleted streams. A client may expect a stream to be soft-deleted or hard-deleted. A
	// client that only checks a stream, without writing to it, may also expect "no stream" for a deleted one.
	onlyCheck, deleted := len(p.Events) == 0, d.result == streamDeleted
	switch {
	case onlyCheck && p.Expected == ExpectHardDeleted && deleted,
		onlyCheck && p.Expected == ExpectNoStream && (deleted || d.info.softDeleted):
		d.result = accepted
	case p.Expected == ExpectHardDeleted && !deleted,
		p.Expected == ExpectSoftDeleted && d.result == accepted && !d.info.softDeleted:
		d.result = wrongVersion
	}
	return d, err
}

// state returns what to tell the client about a stream that made a multi-stream append fail. If the cause is that the
// stream is deleted, the result says which kind of delete it was. Otherwise, it is the stream's last event number.
func (d *decision) state() int64 {
	switch {
	case d.result != streamDeleted:
		return d.info.Last
	case d.info.Deleted:
		return ExpectHardDeleted
	}
	return ExpectSoftDeleted
}

// repeatSeveral fills in the reply to a retried multi-stream append, whose events are all in the log already.
func (w *writer) repeatSeveral(r *Request, decisions []decision) error {
	position := int64(-1)
	for i := range decisions {
		p, d := &r.several.Parts[i], &decisions[i]
		p.Failed = false
		if len(p.Events) == 0 {
			continue
		}
		if d.result == uncommittedRetry {
			r.Answer = RejectedWrite(messages.CommitTimeout, -1)
			return nil
		}

		a, err := w.repeatedWrite(w.node.GRPCRules, p.Stream, d)
		if err != nil {
			return err
		}
		p.State = a.Last
		position = max(position, a.Commit)
	}

	r.Answer = completed(-1, -1, position)
	return nil
}

// stageSeveral stages the events of a multi-stream append, and then reopens any soft-deleted streams among its targets.
func (w *writer) stageSeveral(r *Request, decisions []decision) (err error) {
	parts := r.several.Parts
	var undeletions []undeletion
	for i := range parts {
		if len(parts[i].Events) == 0 {
			continue
		}
		u, err := w.undeletionFor(parts[i].Stream, &decisions[i])
		if err != nil {
			return err
		}
		// Undelete each stream only once. A write to the stream and a write to its metadata would both ask for it.
		if u.stream != "" && !slices.Contains(undeletions, u) {
			undeletions = append(undeletions, u)
		}
	}

	var position int64
	for _, i := range r.several.Order {
		p := &parts[i]
		next := p.State - decisions[i].info.Last
		p.State++
		if position, err = w.stage(p.Stream, p.State, &p.Events[next]); err != nil {
			return err
		}
	}

	for _, u := range undeletions {
		if err := w.undelete(u); err != nil {
			return err
		}
	}

	r.Answer = completed(-1, -1, position)
	return nil
}
