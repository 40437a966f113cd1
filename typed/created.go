package typed

import (
	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/eventtime"
)

func init() {
	eventtime.InPlace = func(registry any) any {
		changed := *registry.(*Registry[any])
		changed.ownsEvents = true
		return &changed
	}
}

// eventsPerBlock is the largest number of copies in one allocation, which comes to about 4 KiB.
const eventsPerBlock = 30

// timedCopies gives events the time of their writer. It copies them, because others still need the server's time: a
// listener for its checkpoint and its lag, and the caller of Decode for whatever it does next.
//
// The zero value allocates each copy on its own, so that an event of a subscription keeps no other in memory.
type timedCopies struct {
	inPlace  bool               // no copy is needed
	expected int                // how many more events of a page or a batch will be passed to withWriterTime
	block    []eventstore.Event // the unused rest of the last allocation
}

// withWriterTime returns a copy of e whose Created is the time in its metadata, or e itself if there is no other time.
// e may be nil.
func (c *timedCopies) withWriterTime(e *eventstore.Event) *eventstore.Event {
	c.expected--
	if e == nil || len(e.Metadata) == 0 {
		return e
	}

	written, found := eventtime.In(e.Metadata)
	if !found || written.Equal(e.Created) {
		return e
	}

	if c.inPlace {
		e.Created = written
		return e
	}

	if len(c.block) == 0 {
		c.block = make([]eventstore.Event, 1+min(max(c.expected, 0), eventsPerBlock-1))
	}
	own := &c.block[0]
	c.block = c.block[1:]

	*own = *e
	own.Created = written
	return own
}

// withWriterTime is timedCopies.withWriterTime for a single event.
func withWriterTime(e *eventstore.Event) *eventstore.Event {
	var c timedCopies
	return c.withWriterTime(e)
}
