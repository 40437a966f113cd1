package runner

import "container/heap"

// readyQueues is a priority queue that gives the next free worker to whichever event queue has the oldest event. That
// event holds back the checkpoint, and a restart repeats everything after the checkpoint. If the queues took turns
// instead, the oldest event could wait so long that a restart would repeat hundreds of events.
type readyQueues struct {
	queues       bySequence
	lastSequence int64
}

func (r *readyQueues) nextSequence() int64 {
	r.lastSequence++
	return r.lastSequence
}

func (r *readyQueues) len() int            { return len(r.queues) }
func (r *readyQueues) add(queue *keyQueue) { heap.Push(&r.queues, queue) }
func (r *readyQueues) next() *keyQueue     { return heap.Pop(&r.queues).(*keyQueue) }

// addRetry puts a queue back in line for a worker, to retry its first event. On the first retry, the event keeps its
// old place in line, because most failures happen only once. On later retries it goes to the back. Otherwise a few
// events that keep timing out would always be first in line, and would occupy all workers.
func (r *readyQueues) addRetry(queue *keyQueue) {
	first := queue.events[0]
	if first.step.attempts > 1 {
		first.sequence = r.nextSequence()
	}
	r.add(queue)
}

// bySequence is a heap of queues, ordered by the sequence number of their first event. It implements heap.Interface.
type bySequence []*keyQueue

func (h *bySequence) Len() int { return len(*h) }
func (h *bySequence) Less(i, j int) bool {
	return (*h)[i].events[0].sequence < (*h)[j].events[0].sequence
}
func (h *bySequence) Swap(i, j int)  { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *bySequence) Push(queue any) { *h = append(*h, queue.(*keyQueue)) }

func (h *bySequence) Pop() any {
	last := len(*h) - 1
	queue := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return queue
}
