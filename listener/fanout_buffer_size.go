package listener

import "github.com/goeventstore/eventstore"

// This file sizes the buffers of the consumers that feed listeners.
//
// A partition's buffer also receives the events of all other partitions. If it overflows, the partition must download
// all of these events again. So we let the buffer grow far beyond the default size. Buffers share the events' data, but
// each buffer needs its own slot per event. To bound that memory, a buffer grows only within its share of fanoutSlots,
// and shrinks again after a burst.

const (
	// listenerBuffer is the maximum number of events that a fan-out buffers for one listener. The consumer's limit in
	// bytes applies too.
	listenerBuffer = 16 << 10
	// fanoutSlots limits the combined capacity, in events, of a fan-out's listener buffers. Only buffers larger than
	// the default size count. At the limit they take 20 MiB, not counting the data of the events.
	fanoutSlots = 32 * listenerBuffer
)

// hasUsedItsShare reports whether c feeds a listener and has a full buffer that may not grow. A buffer may double only
// if it stays within its share of the fan-out's memory. The share is fanoutSlots divided by the number of attached
// consumers, but at least the default buffer size. Fanout.mu and c.mu must be locked.
func (c *Consumer) hasUsedItsShare() bool {
	slots := len(c.ring)
	if !c.feedsListener || c.stats.Buffered < slots {
		return false
	}

	share := max(defaultConsumerBuffer, fanoutSlots/c.fanout.attached)
	return 2*slots > share
}

// shrink reduces a listener's enlarged buffer to free its memory. It drops the newest events if they do not fit the
// default size. So call it only if the buffer is empty or the consumer is about to be detached. A detached listener
// reads the dropped events from the server. c.mu must be locked.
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
