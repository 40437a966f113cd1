package core

import (
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
)

// errWriterEnded is returned when the writer has ended without a reply to the request.
var errWriterEnded = errors.New("the server has stopped writing")

// Write asks the writer to append events, and waits for the reply. The writer keeps the slice of the events. Permissions
// are not checked. The functions that the writer calls must not call it.
func (n *Node) Write(m *messages.Append) (messages.AppendCompleted, error) {
	r := n.NewRequest()
	r.Command, r.Write = messages.WriteEvents, *m
	return n.submitAndWait(r)
}

// WriteEvent is Write for one event.
func (n *Node) WriteEvent(stream string, expected int64, e messages.NewEvent) (messages.OperationResult, error) {
	a, err := n.Write(&messages.Append{Stream: stream, Expected: expected, Events: []messages.NewEvent{e}})
	return a.Result, err
}

// DeleteStream asks the writer to delete a stream, and waits for the reply. Permissions are not checked.
func (n *Node) DeleteStream(stream string, expected int64, hard bool) (messages.AppendCompleted, error) {
	r := n.NewRequest()
	r.Command, r.Hard = messages.DeleteStream, hard
	r.Write.Stream, r.Write.Expected = stream, expected
	return n.submitAndWait(r)
}

// WriteAsync is WriteEvent without waiting. The writer calls done, which must not block.
func (n *Node) WriteAsync(stream string, expected int64, e messages.NewEvent, done func(*messages.AppendCompleted)) {
	r := n.NewRequest()
	r.Command = messages.WriteEvents
	r.Write.Stream, r.Write.Expected = stream, expected
	r.Write.Events = append(r.Write.Events, e)
	n.submitLocal(r, func(c *Outcome) { done(&c.Answer) })
}

// DeleteAsync soft-deletes a stream without waiting. The writer calls done, which must not block.
func (n *Node) DeleteAsync(stream string, expected int64, done func(*messages.AppendCompleted)) {
	r := n.NewRequest()
	r.Command = messages.DeleteStream
	r.Write.Stream, r.Write.Expected = stream, expected
	n.submitLocal(r, func(c *Outcome) { done(&c.Answer) })
}

// submitLocal submits a request that is not forwarded: a node that does not lead refuses it. The writer calls done,
// which must not block.
func (n *Node) submitLocal(r *Request, done func(*Outcome)) {
	r.Requester, r.local = &callback{done}, true
	n.Submit(r)
}

// submitAndWait submits a request and returns the reply.
func (n *Node) submitAndWait(r *Request) (messages.AppendCompleted, error) {
	answer := make(chan messages.AppendCompleted, 1) // so that the writer does not block
	r.Requester = &callback{func(c *Outcome) { answer <- c.Answer }}
	n.Submit(r)
	select {
	case a := <-answer:
		return a, nil
	case <-n.RepliesEnded():
		return messages.AppendCompleted{}, errWriterEnded
	}
}

// RepliesEnded returns a channel that is closed when requests may get no reply any more. A single node replies until its
// writer ends. A node of a cluster ends like a killed process, and replies to nothing while it is closed.
func (n *Node) RepliesEnded() <-chan struct{} {
	if n.InCluster() {
		return n.Stop
	}
	return n.writer.ended
}

// assignIDs gives ids to events without one. Only events of the server itself have none.
func (w *writer) assignIDs(r *Request) {
	for i := range r.Write.Events {
		if e := &r.Write.Events[i]; e.ID == (uuid.UUID{}) {
			e.ID = w.newID()
		}
	}
}

// JSONEvent returns an event of the server itself, with JSON as its data.
func JSONEvent(eventType string, data []byte) messages.NewEvent {
	return messages.NewEvent{Type: eventType, ContentType: 1, Data: data}
}
