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
	// fanoutSlots is the budget, in events, for growing the listener buffers of one shared subscription. A buffer may
	// always reach defaultConsumerBuffer. The whole budget takes 20 MiB, plus the data of the events.
	fanoutSlots = 32 * listenerBuffer
)

// hasUsedItsShare reports whether c's buffer is full, and doubling it would exceed its fair share of memory. All
// consumers of a subscription get an equal share, but never less than the default size. The rule covers only the
// buffers that we create for listeners, as users size their own. Fanout.mu and c.mu must be locked.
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
