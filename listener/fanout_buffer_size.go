package listener

import "github.com/goeventstore/eventstore"

// This file sizes the event buffers of listeners that share one subscription.
//
// When a buffer overflows, the listener, or each of its partitions, must reread the missed events from the server. That
// is costly, so buffers may grow large during a burst. They share the event data, but each entry still takes memory. So
// we limit the total number of entries across all buffers, and shrink the buffers after the burst.

const (
	// listenerBuffer is the most events that a shared subscription buffers for one listener. The buffer's usual limit
	// in bytes applies too.
	listenerBuffer = 16 << 10
	// fanoutSlots is how many events the listeners of one subscription may buffer in total. That takes 20 MiB (40 bytes
	// each), plus the event data. It is a soft limit, because every listener is guaranteed a buffer of the default
	// size.
	fanoutSlots = 32 * listenerBuffer
)

// hasUsedItsShare reports whether c's buffer is full, and doubling it would exceed c's share of the memory budget. It
// returns false for a buffer whose size the user chose. Fanout.mu and c.mu must be locked.
func (c *Consumer) hasUsedItsShare() bool {
	slots := len(c.ring)
	if !c.feedsListener || c.stats.Buffered < slots {
		return false
	}
	share := max(defaultConsumerBuffer, fanoutSlots/c.fanout.attached)
	return 2*slots > share
}

// shrink cuts a listener's buffer back to the default size after a burst, discarding the newest events if they don't
// fit. So call it only when the buffer is empty, or when the listener is about to reread those events from the server.
// c.mu must be locked.
func (c *Consumer) shrink() {
	if !c.feedsListener || len(c.ring) <= defaultConsumerBuffer {
		return
	}

	kept := make([]eventstore.ResolvedEvent, min(c.stats.Buffered, defaultConsumerBuffer))
	bytesBefore := c.stats.Bytes
	for i := range kept {
		kept[i] = c.pop()
	}

	c.ring = kept
	c.head = 0
	c.stats.Buffered = len(kept)
	c.stats.Bytes = bytesBefore - c.stats.Bytes
}
