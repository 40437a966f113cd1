package transport

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/messages"
)

// repeated has the appends that are held. An append with Any or StreamExists is held before it is sent again, if the
// server may have stored it. The server recognizes it only while it remembers the event ids, so the client compares
// them with the last events of the stream. Later appends to the same stream are held too, so that all are sent in the
// order of the calls.
type repeated struct {
	streams atomic.Int32 // the length of waiting

	mu      sync.Mutex // taken last
	closed  bool
	waiting map[string][]*Call // by stream. While a stream has an entry, a goroutine compares its appends
}

// maxComparisons bounds how often an append is compared before it is sent, because the read itself may be why the
// connections are lost.
const maxComparisons = 3

// hold keeps a call that must not be sent yet, and returns true. It is called with the lock of the call held.
func (t *Transport) hold(c *Call) bool {
	if c.compared || !c.isAppend() {
		return false
	}
	compare := c.outcomeUnknown && !c.hasExactVersion() && len(c.Append.Events) > 0
	if !compare && t.repeated.streams.Load() == 0 {
		return false
	}
	r, stream := &t.repeated, c.Append.Stream
	r.mu.Lock()
	defer r.mu.Unlock()
	others, comparing := r.waiting[stream]
	if r.closed || !compare && !comparing {
		return false
	}
	r.waiting[stream] = append(others, c)
	c.watchContext()
	if !comparing {
		r.streams.Add(1)
		t.Workers.Go(func() { t.compareAppends(stream) })
	}
	return true
}

// compareAppends looks for the held appends to a stream. It settles those that are stored, and sends the others.
func (t *Transport) compareAppends(stream string) {
	r := &t.repeated
	for {
		r.mu.Lock()
		calls := r.waiting[stream]
		if len(calls) == 0 {
			delete(r.waiting, stream)
			r.streams.Add(-1)
			r.mu.Unlock()
			return
		}
		r.waiting[stream] = nil
		r.mu.Unlock()
		slices.SortFunc(calls, func(a, b *Call) int { return cmp.Compare(a.sequence, b.sequence) })
		live := t.live.Load()
		first := t.findStored(calls)
		for i, c := range calls {
			if first[i] >= 0 {
				last := first[i] + int64(len(c.Append.Events)) - 1
				// The positions are those in the reply of a server that recognizes an append.
				c.Completed = messages.AppendCompleted{Result: messages.Success, First: first[i], Last: last, Commit: -1, Prepare: -1}
				c.finish(nil)
				continue
			}
			c.mu.Lock()
			c.comparisons++
			// If the connection was lost meanwhile, the next one begins with another comparison.
			c.compared = live == t.live.Load() || c.comparisons >= maxComparisons
			c.mu.Unlock()
			t.submit(c)
		}
	}
}

// findStored calls Config.FindStored. It takes no longer than an attempt, because the server may recognize the appends
// even if it is too slow for this read.
func (t *Transport) findStored(calls []*Call) []int64 {
	ctx, cancel := context.WithTimeout(t.running, t.Timeout)
	defer cancel()
	return t.FindStored(ctx, calls[0].credentials, calls)
}

// close makes hold return false from now on.
func (r *repeated) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
}

// SentAfter returns a time before the first attempt that the server may have carried out. If there was no such attempt,
// it returns the zero time.
func (c *Call) SentAfter() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sentAfter
}
