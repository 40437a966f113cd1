package listener

import "github.com/goeventstore/eventstore"

// This file sizes the buffers of the consumers that feed listeners.
//
// A partition's buffer also holds the events of all other partitions, and after an overflow the partition must download
// them a second time. So the buffer may grow far beyond the default size. Consumers share the data of the events, but
// each needs its own slots. To bound that memory, a buffer grows only within its share of fanoutSlots, and shrinks
// again after a burst.

const (
	// listenerBuffer is the maximum number of events that a fan-out buffers for one listener. The consumer's limit in
	// bytes applies too.
	listenerBuffer = 16 << 10
	// fanoutSlots limits the total number of slots in a fan-out's listener buffers that have grown beyond the default
	// size. That many slots take 20 MiB, not counting the data of the events.
	fanoutSlots = 32 * listenerBuffer
)

// hasUsedItsShare reports whether c feeds a listener and has a full buffer that cannot double without exceeding its
// share. The share is fanoutSlots divided by the number of attached consumers, but at least the default size. Fanout.mu
// and c.mu must be locked.
func (c *Consumer) hasUsedItsShare() bool {
	slots := len(c.ring)
	if !c.feedsListener || c.stats.Buffered < slots {
		return false
	}

	share := max(defaultConsumerBuffer, fanoutSlots/c.fanout.attached)
	return 2*slots > share
}

// shrink frees the memory of a listener's buffer that has grown beyond the default size. It drops the newest events if
// they do not fit that size. So call it only if the buffer is empty, or if the consumer is about to be detached, after
// which the listener reads the dropped events from the server. c.mu must be locked.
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
