package listener

import "github.com/goeventstore/eventstore"

// This file sizes the buffers of the consumers that feed listeners.
//
// The buffer of a partition also holds the events of all other partitions, and after an overflow the partition downloads them a second
// time. So it may grow far beyond the default. The consumers share the events themselves, but each has its own slots, so a buffer grows
// only within its share of the fan-out's slots, and gives them back after a burst.

const (
	// listenerBuffer is how many events the consumer of a listener holds at most. Its limit in bytes applies too.
	listenerBuffer = 16 << 10
	// fanoutSlots limits the sum of the buffers that have grown beyond the default. They then take 20 MiB, without their events.
	fanoutSlots = 32 * listenerBuffer
)

// hasUsedItsShare reports whether the buffer of a listener is full and may not double. Fanout.mu and c.mu must be locked.
func (c *Consumer) hasUsedItsShare() bool {
	slots := len(c.ring)
	if !c.ofListener || c.stats.Buffered < slots {
		return false
	}
	share := max(defaultConsumerBuffer, fanoutSlots/c.fanout.attached)
	return 2*slots > share
}

// shrink cuts the buffer of a listener back to the default size, and drops the newest events if they do not fit. So the buffer must be
// empty, or the consumer about to end, after which its listener reads those events itself. c.mu must be locked.
func (c *Consumer) shrink() {
	if !c.ofListener || len(c.ring) <= defaultConsumerBuffer {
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
