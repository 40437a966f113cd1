package core

import (
	"errors"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore/messages"
)

// errWriterStopped is returned when the writer stops before it has answered a request.
var errWriterStopped = errors.New("the server has stopped writing")

// Write appends events and waits for the reply, without checking permissions. The writer takes ownership of m.Events.
// Callbacks that run on the writer's goroutine must not call Write, because it would deadlock.
func (n *Node) Write(m *messages.Append) (messages.AppendCompleted, error) {
	r := n.NewRequest()
	r.Command = messages.WriteEvents
	r.Write = *m
	c, err := n.submitAndWait(r)
	return c.Answer, err
}

// WriteEvent is Write for one event.
func (n *Node) WriteEvent(stream string, expected int64, e messages.NewEvent) (messages.OperationResult, error) {
	a, err := n.Write(&messages.Append{Stream: stream, Expected: expected, Events: []messages.NewEvent{e}})
	return a.Result, err
}

// DeleteStream asks the writer to delete a stream, and waits for the reply. Permissions are not checked.
func (n *Node) DeleteStream(stream string, expected int64, hard bool) (messages.AppendCompleted, error) {
	r := n.NewRequest()
	r.Command = messages.DeleteStream
	r.Hard = hard
	r.Write.Stream = stream
	r.Write.Expected = expected
	c, err := n.submitAndWait(r)
	return c.Answer, err
}

// WriteAsync is WriteEvent without waiting. The writer calls done, which must not block.
func (n *Node) WriteAsync(stream string, expected int64, e messages.NewEvent, done func(*messages.AppendCompleted)) {
	r := n.NewRequest()
	r.Command = messages.WriteEvents
	r.Write.Stream = stream
	r.Write.Expected = expected
	r.Write.Events = append(r.Write.Events, e)
	n.submitLocal(r, func(c *Outcome) { done(&c.Answer) })
}

// DeleteAsync soft-deletes a stream without waiting. The writer calls done, which must not block.
func (n *Node) DeleteAsync(stream string, expected int64, done func(*messages.AppendCompleted)) {
	r := n.NewRequest()
	r.Command = messages.DeleteStream
	r.Write.Stream = stream
	r.Write.Expected = expected
	n.submitLocal(r, func(c *Outcome) { done(&c.Answer) })
}

// submitLocal submits a request that must run on this node, so a follower rejects it instead of forwarding it. The
// writer's goroutine calls done with the outcome, so done must not block.
func (n *Node) submitLocal(r *Request, done func(*Outcome)) {
	r.Requester = &callback{done}
	r.local = true
	n.Submit(r)
}

// submitAndWait submits a request and returns its outcome.
func (n *Node) submitAndWait(r *Request) (Outcome, error) {
	outcome := make(chan Outcome, 1) // so that the writer does not block
	r.Requester = &callback{func(c *Outcome) { outcome <- *c }}
	n.Submit(r)

	select {
	case c := <-outcome:
		return c, nil
	case <-n.RepliesStopped():
		return Outcome{}, errWriterStopped
	}
}

// RepliesStopped returns a channel that is closed once pending requests may never be answered. A standalone node
// replies until its writer exits. A cluster node stops like a killed process, and answers nothing once it starts
// shutting down.
func (n *Node) RepliesStopped() <-chan struct{} {
	if n.InCluster() {
		return n.Stop
	}
	return n.writer.exited
}

// assignIDs generates an ID for each event that lacks one. Only events that the server itself creates can lack an ID.
func (w *writer) assignIDs(events []messages.NewEvent) {
	for i := range events {
		if e := &events[i]; e.ID == (uuid.UUID{}) {
			e.ID = w.newID()
		}
	}
}

// JSONEvent returns an event with JSON data, for the server's own writes. The writer assigns its ID.
func JSONEvent(eventType string, data []byte) messages.NewEvent {
	return messages.NewEvent{Type: eventType, ContentType: 1, Data: data}
}
