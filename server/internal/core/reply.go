package core

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore/messages"
)

// Requester sends requests to the writer and receives the replies. The writer's goroutine calls its methods, so they
// must not block. Requesters are compared with ==.
type Requester interface {
	// Reply delivers the reply to a request. It may buffer the reply until Flush. It must not keep o or c.
	Reply(o *Origin, c *Outcome)
	// Flush sends the buffered replies. The writer calls it after each batch, and before it replies to another
	// requester, so replies leave in the order in which they were produced.
	Flush()
	// BodyReleased reports that the writer has freed the events of a request of this size. The reply is still to come.
	BodyReleased(size int)
}

// Origin identifies the sender of a request, so that the writer can reply.
type Origin struct {
	Requester Requester
	ID        messages.ID // correlation ID of the client's request
	Command   messages.Command
	Size      int // bytes counted against the session's limit on outstanding requests
}

// Outcome is the result of a request.
type Outcome struct {
	Answer      messages.AppendCompleted
	Transaction int64         // the id of the transaction; for a write to a transaction it is set by the requester
	Scavenged   proto.Message // the reply to a ScavengeDatabase, which has no Answer
	Rejection   string        // why the request could not be stored; if it is set, Answer does not count
	NotReady    bool          // there is no leader; if it is set, Answer does not count
}

// Failed reports whether the request did not succeed. A write that timed out may still be committed.
func (c *Outcome) Failed() bool {
	return c.NotReady || c.Rejection != "" || c.Answer.Result != messages.Success
}

// reply sends a request's outcome to its sender and returns the request to the pool. r must not be used afterward.
func (w *writer) reply(r *Request) {
	w.replyTo(&r.Origin, &r.Outcome)
	w.release(r)
}

func (w *writer) replyTo(o *Origin, c *Outcome) {
	if w.lastRequester != o.Requester {
		w.flush()
		w.lastRequester = o.Requester
	}
	o.Requester.Reply(o, c)
}

// flush sends any buffered replies. Only the latest requester has any, because replyTo flushes before it switches.
func (w *writer) flush() {
	if w.lastRequester != nil {
		w.lastRequester.Flush()
		w.lastRequester = nil
	}
}

// callback adapts a function to the Requester interface.
type callback struct {
	done func(c *Outcome)
}

func (f *callback) Reply(_ *Origin, c *Outcome) { f.done(c) }
func (f *callback) Flush()                      {}
func (f *callback) BodyReleased(int)            {}
