package listener

import "github.com/goeventstore/eventstore"

// This file sizes the buffer that each listener gets when several share one subscription.
//
// Each partition of a listener buffers all events, and picks out its own later. After an overflow it must download them
// all again, so we let these buffers grow far beyond the default size. The event data is shared, but every buffer needs
// its own slot per event. To bound that memory, the buffers split a fixed budget, and shrink after a burst.

const (
	// listenerBuffer is the most events that a shared subscription buffers for one listener. The buffer's usual limit
	// in bytes applies too.
	listenerBuffer = 16 << 10
	// fanoutSlots is how many events the listener buffers of one shared subscription may hold in total. However many
	// buffers there are, each may still grow to the default size. A slot takes 40 bytes, so the total is 20 MiB, not
	// counting the data of the events.
	fanoutSlots = 32 * listenerBuffer
)

// hasUsedItsShare reports whether c's buffer is full and may not double in size again. Each consumer is allowed an
// equal part of the fanoutSlots budget, or the default size if that is more. The limit applies only to buffers that
// this package creates internally, not to those whose size the user chose. Fanout.mu and c.mu must be locked.
func (c *Consumer) hasUsedItsShare() bool {
	slots := len(c.ring)
	if !c.feedsListener || c.stats.Buffered < slots {
		return false
	}

	share := max(defaultConsumerBuffer, fanoutSlots/c.fanout.attached)
	return 2*slots > share
}

// shrink cuts a listener's enlarged buffer back to at most the default size, dropping the newest events that don't fit.
// So call it only if the buffer is empty, or if the listener is about to be cut off from the shared subscription. The
// listener then reads the dropped events from the server. c.mu must be locked.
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
