package groups

import "sort"

// item is an event that is queued for delivery.
type item struct {
	Event
	message *Message // the message to redeliver; nil on the first delivery
	retries int
}

// queue holds the events that await delivery, in delivery order.
type queue struct {
	items []item
	head  int // the index of the first queued item; earlier elements are unused
}

func (q *queue) len() int { return len(q.items) - q.head }

func (q *queue) at(i int) *item { return &q.items[q.head+i] }

func (q *queue) add(it item) {
	if q.head > 0 && len(q.items) == cap(q.items) && q.head >= len(q.items)/2 {
		q.compact()
	}
	q.items = append(q.items, it)
}

func (q *queue) compact() {
	n := copy(q.items, q.items[q.head:])
	clear(q.items[n:])
	q.items = q.items[:n]
	q.head = 0
}

// insert adds an item to a queue that is sorted by event number, after any items with an equal number. A resolved link
// is sorted by the number of its target.
func (q *queue) insert(it item) {
	number := it.Subject().Number
	q.insertAt(it, sort.Search(q.len(), func(i int) bool { return q.at(i).Subject().Number > number }))
}

// insertBehind adds a message to the retry queue, in the order that EventStoreDB uses since 21.10. Ordinary retries are
// kept sorted by event number. A parked message that is being replayed simply goes to the end.
func (q *queue) insertBehind(it item) {
	i := 0
	for i < q.len() && (it.Replayed || q.at(i).Replayed || q.at(i).Number() <= it.Number()) {
		i++
	}
	q.insertAt(it, i)
}

func (q *queue) insertAt(it item, i int) {
	if i == 0 && q.head > 0 {
		q.head--
		q.items[q.head] = it
		return
	}

	q.add(it)
	waiting := q.items[q.head:]
	copy(waiting[i+1:], waiting[i:])
	waiting[i] = it
}

func (q *queue) removeFirst(n int) {
	clear(q.items[q.head : q.head+n])
	q.head += n

	if q.head == len(q.items) {
		q.items = q.items[:0]
		q.head = 0
		if cap(q.items) > 4*maxPageSize {
			q.items = nil
		}
	}
}

// outcome is the result of trying to deliver a queued item.
type outcome uint8

const (
	sent       outcome = iota
	skipped            // this item must wait for a busy consumer, but the next item may be deliverable
	noCapacity         // no more items can be delivered for now
)

// offer tries to deliver the queued items in order, and removes the delivered items from the queue. It stops and
// returns false as soon as the callback reports that no capacity is left.
func (q *queue) offer(deliver func(*item) outcome) bool {
	kept, i := 0, 0
	hasCapacity := true
	for ; i < q.len() && hasCapacity; i++ {
		switch deliver(q.at(i)) {
		case sent:
		case skipped:
			*q.at(kept) = *q.at(i)
			kept++
		case noCapacity:
			hasCapacity = false
			i--
		}
	}

	// The loop collected the skipped items at the front. Move them next to the unvisited items to close the gap.
	if delivered := i - kept; delivered > 0 {
		copy(q.items[q.head+delivered:q.head+i], q.items[q.head:q.head+kept])
		q.removeFirst(delivered)
	}
	return hasCapacity
}

// eventRing is a bounded ring buffer that keeps the newest live events.
type eventRing struct {
	events []Event
	first  int
	n      int
	limit  int
}

func (r *eventRing) at(i int) *Event { return &r.events[(r.first+i)%len(r.events)] }

// add appends an event. If the ring has reached its limit, the oldest event is evicted.
func (r *eventRing) add(e Event) {
	if r.limit <= 0 {
		return
	}

	if r.n == r.limit {
		r.drop()
	}
	if r.n == len(r.events) {
		grown := make([]Event, min(max(2*r.n, 16), r.limit))
		for i := range r.n {
			grown[i] = *r.at(i)
		}
		r.events = grown
		r.first = 0
	}

	*r.at(r.n) = e
	r.n++
}

func (r *eventRing) drop() {
	*r.at(0) = Event{}
	r.first = (r.first + 1) % len(r.events)
	r.n--
}
