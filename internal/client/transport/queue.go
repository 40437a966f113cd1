package transport

// callQueue has the calls that wait for a connection, in the order of their sequence numbers. It is a linked list, so
// that removing a call is fast. The lock of the transport guards it.
type callQueue struct {
	head, tail *Call
	waiting    *waitLimit
}

func (q *callQueue) first() *Call { return q.head }

// insert adds a call. It returns false if too many callers wait. With must, it always adds the call.
func (q *callQueue) insert(c *Call, must bool) bool {
	if !q.waiting.enter(must) {
		return false
	}
	after := q.tail
	for after != nil && after.sequence > c.sequence {
		after = after.prev
	}
	c.prev = after
	if after == nil {
		c.next = q.head
		q.head = c
	} else {
		c.next = after.next
		after.next = c
	}
	if c.next == nil {
		q.tail = c
	} else {
		c.next.prev = c
	}
	return true
}

// remove removes a call from the queue, if it is there.
func (q *callQueue) remove(c *Call) {
	if c.prev == nil && q.head != c {
		return
	}
	q.waiting.leave()
	if c.prev == nil {
		q.head = c.next
	} else {
		c.prev.next = c.next
	}
	if c.next == nil {
		q.tail = c.prev
	} else {
		c.next.prev = c.prev
	}
	c.prev, c.next = nil, nil
}

func (q *callQueue) takeAll() []*Call {
	var all []*Call
	for c := q.head; c != nil; c = q.head {
		q.remove(c)
		all = append(all, c)
	}
	return all
}
