package held

import (
	"slices"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
)

// queue has the held events of one key, in order. It never changes, and is never empty in a Set.
//
// Adding an event at the end and removing the first one copy nothing, because the result shares the array. Two results
// must not add to the same array, so each element of the spare capacity goes to whoever asks first.
type queue struct {
	events []*Event
	spare  *atomic.Int64 // how many elements at the end of the array no queue uses yet
}

func newQueue(events []*Event) queue {
	q := queue{events: events, spare: new(atomic.Int64)}
	q.spare.Store(int64(cap(events) - len(events)))
	return q
}

func (q queue) first() *Event { return q.events[0] }

// find returns the index of the event at a checkpoint, or else the index at which it belongs.
func (q queue) find(at eventstore.Checkpoint) (index int, isFound bool) {
	if compare(q.events[len(q.events)-1].At, at) < 0 { // the usual case, in which a new event is held
		return len(q.events), false
	}
	return slices.BinarySearchFunc(q.events, at, func(e *Event, at eventstore.Checkpoint) int { return compare(e.At, at) })
}

// with returns the queue with a further event.
func (q queue) with(e *Event) queue {
	i, _ := q.find(e.At)
	spare := int64(cap(q.events) - len(q.events))
	if i == len(q.events) && spare > 0 && q.spare.CompareAndSwap(spare, spare-1) {
		return queue{events: append(q.events, e), spare: q.spare}
	}
	return newQueue(slices.Insert(slices.Clip(q.events), i, e))
}

// without returns the queue without the event at an index.
func (q queue) without(index int) queue {
	if index == 0 {
		return queue{events: q.events[1:], spare: q.spare}
	}
	return newQueue(slices.Delete(slices.Clone(q.events), index, index+1))
}
