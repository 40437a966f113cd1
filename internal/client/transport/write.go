package transport

import (
	"context"
	"errors"
	"fmt"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/appendqueue"
	"github.com/goeventstore/eventstore/messages"
)

// Write is a Call that appends events. It first enters the queue of its stream. The queue sends it as a request of its
// own, or as a member of a batch. A batch is a Write too, which has no caller. Its members make no attempts themselves.
type Write struct {
	Call

	// Append is the request, and Completed is the decoded reply. They are fields, so that an append needs no
	// allocations.
	Append    messages.Append
	Completed messages.AppendCompleted

	// IDs says where the event ids come from.
	IDs appendqueue.IDs
	// Caller is for the package that makes the call. A pending append keeps its options here, so that it stays small.
	Caller any

	size    int64 // bytes that it takes of Config.MaxInFlightBytes
	missing int   // with a Completed from a comparison: how many of its last events the stream does not have

	// Call.mu guards these fields.
	unsendable error // why it must not be sent any more
	released   bool  // compareAppends submits it now, so it does not wait for the appends that are still held

	// streams.mu guards these fields.
	queue *streamQueue // nil when it has its result, or is abandoned
	asAppend
	asRequest
}

// asAppend is the part of a Write that a caller has made.
type asAppend struct {
	entry   entry
	ctxDone <-chan struct{}
	batch   *Write // of a member
	offset  int    // of a member: how many events are before its own in the batch

	result      error
	nextSettled *Write // see streamQueue.resolve
}

// asRequest is the part of a Write that is under way.
type asRequest struct {
	first    *entry // of its appends, which follow each other in the queue
	appends  int    // more than one in a batch
	callers  int    // appends that are not abandoned
	admitted bool   // it has passed the limit of Config.MaxWaiting
	follows  bool   // it follows other requests
	line     line   // of those requests
}

// line is a connection with the credentials of the client. A server keeps the order of requests only while both stay the same.
type line struct {
	conn        *conn.Conn
	credentials *credentials
}

type entry = appendqueue.Append[*Write]

var (
	// errWithdrawn ends a request whose appends get other requests. No caller gets it.
	errWithdrawn = errors.New("the request is withdrawn")

	errOvertaken = errors.New("a later append to the stream was stored first, so this one was not retried")
	errMisplaced = errors.New("the events are stored, but not in the order of the calls")
	errCut       = errors.New("the server stored only the first events of the append: read the stream before you append the rest")
)

// BeginAppend returns a new call whose request is its field Append. credentials is nil for those of the client.
func (t *Transport) BeginAppend(credentials []byte) *Write {
	w, _ := t.writes.Get().(*Write)
	if w == nil {
		w = &Write{}
		w.t, w.write, w.done = t, w, make(chan struct{}, 1)
	}
	w.request, w.credentials = &w.Append, credentials
	w.replyCommand, w.repeatable = messages.WriteEventsCompleted, true
	return w
}

// Recycle allows the transport to use a settled write again. The caller must not use it any more.
func (w *Write) Recycle() {
	if !w.reset() {
		return
	}
	clear(w.Append.Events)
	w.Append = messages.Append{Events: w.Append.Events[:0]}
	w.IDs, w.Caller, w.size, w.missing, w.unsendable, w.released = appendqueue.NewIDs, nil, 0, 0, nil, false
	w.asAppend, w.asRequest = asAppend{}, asRequest{}
	w.t.writes.Put(w)
}

const (
	// frameOverhead is at least what a frame needs beside its credentials, its stream name and its events.
	frameOverhead = 48
	// eventOverhead is at least what an event in a batch needs beside its type, its data and its metadata.
	eventOverhead = 38
)

// enqueue describes a new append for the queue of its stream, and adds it.
func (w *Write) enqueue(ctx context.Context) {
	m, e := &w.Append, &w.entry
	e.Owner, e.Expected, e.Events, e.IDs, e.RequireLeader = w, m.Expected, len(m.Events), w.IDs, m.RequireLeader
	e.Login, e.Async, e.Metadata = w.t.credentialsFor(w.credentials), w.async.ctx != nil, queueName(m.Stream) != m.Stream
	e.Header, e.Size = frameOverhead+len(e.Login)+len(m.Stream), int(w.size)+eventOverhead*len(m.Events)
	w.ctxDone = ctx.Done()
	w.t.streams.add(w)
}

// refusal returns why the request must not be sent on a connection, or nil. It is called with mu held.
func (w *Write) refusal(on *conn.Conn) error {
	if w.appends > 1 && !w.t.batches.Load() || w.follows && w.line != (line{on, w.t.credentials.Load()}) {
		return errWithdrawn
	}
	return w.unsendable
}

// decode handles the reply WriteEventsCompleted.
func (w *Write) decode(body []byte) {
	if err := w.Completed.Decode(body); err != nil {
		w.finishUnknown(fmt.Errorf("%w: %w", ErrProtocol, err))
		return
	}
	if w.Completed.Result == messages.ForwardTimeout {
		w.t.noteCluster()
	}
	if err := ResultTimeout(w.Completed.Result, w.Completed.Message); err != nil {
		w.retry(err, true, true)
		return
	}
	w.finish(nil)
}

// resultOf describes how the request has ended. It is called with mu held.
func (w *Write) resultOf(err error) appendqueue.Result {
	m, r := &w.Completed, appendqueue.Result{Unknown: w.outcomeUnknown}
	switch {
	case err != nil && errors.Is(err, errWithdrawn):
		r.Outcome = appendqueue.Withdrawn
	case err != nil && errors.Is(err, ErrBadRequest), err == nil && m.Result == messages.InvalidTransaction:
		r.Outcome = appendqueue.Invalid
	case err != nil:
	case m.Result == messages.Success:
		r.Outcome, r.First, r.Events = appendqueue.Stored, m.First, len(w.Append.Events)-w.missing
	case m.Result == messages.WrongExpectedVersion:
		r.Outcome, r.Current, r.HasCurrent = appendqueue.WrongVersion, m.CurrentVersion, m.HasCurrent
	}
	return r
}

// countBytes returns the size of an append: data, metadata and types.
func (w *Write) countBytes() int {
	n := 0
	for i := range w.Append.Events {
		e := &w.Append.Events[i]
		n += len(e.Type) + len(e.Data) + len(e.Metadata)
	}
	return n
}
