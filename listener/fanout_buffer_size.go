package listener

import "github.com/goeventstore/eventstore"

// This file sizes the event buffers of listeners that share one subscription.
//
// An overflow is costly: the listener must reread the missed events from the server, once per partition if it has any.
// So buffers may grow large during a burst. They share the event data, but every slot still takes memory. To limit
// memory use, the buffers split a fixed budget of slots, and shrink after the burst.

const (
	// listenerBuffer is the most events that a shared subscription buffers for one listener. The buffer's usual limit
	// in bytes applies too.
	listenerBuffer = 16 << 10
	// fanoutSlots is the budget, in events, that the listener buffers of one shared subscription divide among them. At
	// 40 bytes per entry, that is 20 MiB plus the event data. With very many listeners the total can be higher, because
	// each is always allowed defaultConsumerBuffer events.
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

// shrink frees memory by cutting a listener's enlarged buffer back to at most the default size. The newest events are
// dropped if they don't fit. So call it only if the buffer is empty, or if the listener is about to be detached and
// will fetch those events from the server. c.mu must be locked.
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
