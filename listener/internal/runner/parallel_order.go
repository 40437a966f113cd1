package runner

import "container/heap"

// readyQueues is a priority queue that gives the next free worker to whichever event queue has the oldest event. That
// event holds back the checkpoint, and a restart repeats everything after the checkpoint. If the queues took turns
// instead, the oldest event could wait so long that a restart would repeat hundreds of events.
type readyQueues struct {
	queues       bySequence
	lastSequence int64
}

// nextSequence returns a sequence number that is higher than all earlier ones, so its event is served last.
func (r *readyQueues) nextSequence() int64 {
	r.lastSequence++
	return r.lastSequence
}

func (r *readyQueues) len() int            { return len(r.queues) }
func (r *readyQueues) add(queue *keyQueue) { heap.Push(&r.queues, queue) }
func (r *readyQueues) next() *keyQueue     { return heap.Pop(&r.queues).(*keyQueue) }

// addRetry makes a queue wait for a worker again after its first event has failed. Workers take the oldest event first.
// The first retry keeps that priority, because most failures happen only once. Later retries count as new events, or a
// few events that keep timing out would occupy all workers.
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
