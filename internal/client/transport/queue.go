package transport

import (
	"github.com/goeventstore/eventstore/internal/base/linked"
	"github.com/goeventstore/eventstore/internal/client/admission"
)

// callQueue has the calls that wait for a connection, in the order of their sequence numbers. It is a linked list, so
// that removing a call is fast. The lock of the transport guards it.
type callQueue struct {
	calls   linked.List[Call]
	waiting *admission.WaitLimit
}

func (q *callQueue) first() *Call { return q.calls.First() }

// insert adds a call, or returns false if too many callers are waiting. If must is true, it ignores that limit.
func (q *callQueue) insert(c *Call, must bool) bool {
	if !q.waiting.Enter(must) {
		return false
	}
	q.calls.AddInOrder(c, &c.inQueue, func(other *Call) bool { return other.sequence > c.sequence })
	return true
}

// remove removes a call from the queue, if it is there.
func (q *callQueue) remove(c *Call) {
	if q.calls.Remove(&c.inQueue) {
		q.waiting.Leave()
	}
}

func (q *callQueue) takeAll() []*Call {
	var all []*Call
	for c := q.first(); c != nil; c = q.first() {
		q.remove(c)
		all = append(all, c)
	}
	return all
}
