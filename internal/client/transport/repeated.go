package transport

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/conn"
	"github.com/goeventstore/eventstore/internal/client/appendqueue"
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
	waiting map[string][]*Write // by stream. While a stream has an entry, a goroutine compares its appends
}

// expectNoStream is the lowest exact version. Any and StreamExists are lower.
const expectNoStream = -1

// maxComparisons bounds how often an append is compared before it is sent, because the read itself may be why the
// connections are lost.
const maxComparisons = 3

// hold keeps a call that must not be sent yet, and returns true. It is called with the lock of the call held.
func (t *Transport) hold(c *Write, on *conn.Conn) bool {
	isCompared, isNext := c.comparedOn == on || c.comparisons >= maxComparisons, c.released
	if c.released = false; isCompared && isNext {
		return false
	}
	compare := !isCompared && c.outcomeUnknown && c.Append.Expected < expectNoStream && len(c.Append.Events) > 0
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
	c.watchContextLocked()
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
		slices.SortFunc(calls, func(a, b *Write) int { return cmp.Compare(a.sequence, b.sequence) })
		live := t.live.Load()
		for i, found := range t.findStored(calls) {
			c := calls[i]
			// Only new ids show that a request was cut. Others may be those of an earlier append.
			if missing := len(c.Append.Events) - found.Events; found.Events > 0 && (missing == 0 || c.IDs == appendqueue.NewIDs) {
				// The positions are those in the reply of a server that recognizes an append.
				last := found.First + int64(found.Events) - 1
				c.Completed = messages.AppendCompleted{Result: messages.Success, First: found.First, Last: last, Commit: -1, Prepare: -1}
				c.missing = missing
				c.finish(nil)
				continue
			}
			c.mu.Lock()
			c.comparisons++
			c.released = true
			c.comparedOn = live // if the connection was lost meanwhile, the next one begins with another comparison
			c.mu.Unlock()
			t.submit(&c.Call)
		}
	}
}

// findStored calls Config.FindStored. It takes no longer than an attempt, because the server may recognize the appends
// even if it is too slow for this read.
//
//nolint:contextcheck,nolintlint // the read serves several calls, so it has the context of the transport
func (t *Transport) findStored(calls []*Write) []Found {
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
