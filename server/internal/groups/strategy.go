package groups

import "slices"

// strategy decides which of a group's consumers receives each event.
type strategy interface {
	add(c *Consumer)
	remove(c *Consumer)
	// choose returns a consumer with a free slot, or nil if the event must wait for a specific consumer that is busy.
	// It is called only when at least one consumer has a free slot.
	choose(e *Event) *Consumer
	// freed is called when e no longer occupies one of c's slots.
	freed(c *Consumer, e *Event)
}

func newStrategy(name string) strategy {
	switch name {
	case DispatchToSingle:
		return &rotation{sticky: true}
	case Pinned:
		return &pinned{source: sourceStream}
	case PinnedByCorrelation:
		return &pinned{source: correlation}
	default:
		return new(rotation)
	}
}

// rotation hands events to the consumers in turn. For the RoundRobin strategy, it moves to the next consumer after
// every event. For DispatchToSingle, it moves on only when the current consumer has no free slot.
type rotation struct {
	consumers []*Consumer // treated as a ring, starting at index front
	front     int
	sticky    bool
}

func (l *rotation) add(c *Consumer) {
	if l.front == 0 {
		l.consumers = append(l.consumers, c)
		return
	}
	l.consumers = slices.Insert(l.consumers, l.front, c)
	l.front++
}

func (l *rotation) remove(c *Consumer) {
	i := slices.Index(l.consumers, c)
	if i < 0 {
		return
	}

	l.consumers = slices.Delete(l.consumers, i, i+1)
	if i < l.front {
		l.front--
	}
	if l.front == len(l.consumers) {
		l.front = 0
	}
}

func (l *rotation) choose(*Event) *Consumer {
	for range l.consumers {
		c := l.consumers[l.front]
		hasCapacity := c.free() > 0
		if !hasCapacity || !l.sticky {
			l.front = (l.front + 1) % len(l.consumers)
		}
		if hasCapacity {
			return c
		}
	}
	return nil
}

func (l *rotation) freed(*Consumer, *Event) {}
