package runner

import "container/heap"

// readyQueues decides which key gets the next free worker: the one with the oldest event. The checkpoint cannot pass
// that event, so whatever is handled ahead of it is handled again after a stop. If the keys simply took turns, the
// second event of the first key would wait for all other keys in memory, and a deployment would repeat hundreds of
// events.
type readyQueues struct {
	queues   byTurn
	lastTurn int64
}

// newTurn returns a sequence number that is higher than all earlier ones, so its event is served last.
func (r *readyQueues) newTurn() int64 {
	r.lastTurn++
	return r.lastTurn
}

func (r *readyQueues) len() int            { return len(r.queues) }
func (r *readyQueues) add(queue *keyQueue) { heap.Push(&r.queues, queue) }
func (r *readyQueues) next() *keyQueue     { return heap.Pop(&r.queues).(*keyQueue) }

// addRetry adds a queue whose first event has failed. Most failures happen once, so the first retry keeps its position
// in the order. Later retries go last. Otherwise a few keys whose calls keep timing out would always be the oldest, and
// occupy all workers.
func (r *readyQueues) addRetry(queue *keyQueue) {
	first := queue.events[0]
	if first.step.attempts > 1 {
		first.turn = r.newTurn()
	}
	r.add(queue)
}

// byTurn is a heap of queues, ordered by the sequence number of their first event. It implements heap.Interface.
type byTurn []*keyQueue

func (h *byTurn) Len() int           { return len(*h) }
func (h *byTurn) Less(i, j int) bool { return (*h)[i].events[0].turn < (*h)[j].events[0].turn }
func (h *byTurn) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *byTurn) Push(queue any)     { *h = append(*h, queue.(*keyQueue)) }

func (h *byTurn) Pop() any {
	last := len(*h) - 1
	queue := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	return queue
}
