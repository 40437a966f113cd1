package transport

// appendList is a linked list of appends or batches, in the order of their sequence numbers. It has other links than
// callQueue, because a call can be in both.
type appendList struct{ head, tail *Call }

func (l *appendList) empty() bool { return l.head == nil }

// insertBefore adds c before next, or at the end if next is nil.
func (l *appendList) insertBefore(c, next *Call) {
	p := &c.place
	p.list, p.next = l, next
	if next == nil {
		p.prev, l.tail = l.tail, c
	} else {
		p.prev, next.place.prev = next.place.prev, c
	}
	if p.prev == nil {
		l.head = c
	} else {
		p.prev.place.next = c
	}
}

func (l *appendList) push(c *Call) { l.insertBefore(c, nil) }

func (l *appendList) remove(c *Call) {
	p := &c.place
	if p.prev == nil {
		l.head = p.next
	} else {
		p.prev.place.next = p.next
	}
	if p.next == nil {
		l.tail = p.prev
	} else {
		p.next.place.prev = p.prev
	}
	p.list, p.prev, p.next = nil, nil, nil
}

// after returns the first call with a higher sequence number, or nil.
func (l *appendList) after(sequence uint64) *Call {
	c := l.head
	for c != nil && c.sequence <= sequence {
		c = c.place.next
	}
	return c
}

// all yields the calls. The loop may remove the call that it has got.
func (l *appendList) all(yield func(*Call) bool) {
	for c := l.head; c != nil; {
		next := c.place.next
		if !yield(c) {
			return
		}
		c = next
	}
}
