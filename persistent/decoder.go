package persistent

import (
	"fmt"

	"github.com/google/uuid"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/eventcopy"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// slabSize is the largest number of messages that are allocated and decoded together. They take 4.5 KiB.
const slabSize = 36

// frameDecoder turns a batch of frames into messages, one at a time. It reuses its memory, and its arrays are inline to
// save allocations.
type frameDecoder struct {
	frames  [slabSize]messages.Reply // the last batch that the exchange has returned
	pending []messages.Reply         // the rest of the batch, which is not handled yet

	// Memory that is reused:
	names       messages.Names
	events      private.EventMemory
	last        messages.PersistentEvent // the last decoded frame
	cloner      eventcopy.Cloner         // copies events, whose bytes belong to the exchange
	filteredIDs [slabSize]uuid.UUID      // for the messages that do not match Config.Where

	reportedRawLinks bool // the warning that Config.Where cannot be applied to links was logged
}

// frameFormat says what the frames of a group contain besides the event.
type frameFormat struct {
	hasPositions bool // the protocol sends the position of each event
	isAll        bool // the group is on $all
}

// buffer returns the memory for the next batch, which has at most limit frames. Call setPending once it is filled.
func (d *frameDecoder) buffer(limit int) []messages.Reply { return d.frames[:min(limit, slabSize)] }

// setPending makes the first count frames of the buffer the pending frames.
func (d *frameDecoder) setPending(count int) { d.pending = d.frames[:count] }

// skip drops the next pending frame.
func (d *frameDecoder) skip() { d.pending = d.pending[1:] }

// hasMessage reports whether the next pending frame is a message.
func (d *frameDecoder) hasMessage() bool {
	return len(d.pending) > 0 && d.pending[0].Command == messages.PersistentSubscriptionStreamEventAppeared
}

// next decodes the next pending frame, and returns the message and the size of the frame's body. Until the event is
// cloned, it refers to that body, which belongs to the exchange. After an error the frame is still pending.
func (d *frameDecoder) next(format frameFormat) (m Message, size int, err error) {
	body := d.pending[0].Body
	if err := d.last.Decode(body, &d.names); err != nil {
		return m, 0, fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	}

	record := &d.last.Event
	switch {
	case record.HasLink:
		m.id = record.Link.ID
	case record.HasEvent:
		m.id = record.Event.ID
	default:
		return m, 0, fmt.Errorf("%w: a message without a record", eventstore.ErrProtocol)
	}

	m.ResolvedEvent = private.LendEvent(record, &d.events)
	m.Retries = int(d.last.Retries)
	if format.hasPositions {
		m.All = format.isAll
		m.Position = eventstore.Position(tcpext.PositionIn(body))
	}

	d.skip()
	return m, len(body), nil
}

// release drops all references to the last frames and events, so that their memory can be freed during a long wait.
func (d *frameDecoder) release() {
	clear(d.frames[:])
	d.cloner = eventcopy.Cloner{}
	d.last.Event = messages.ResolvedEvent{}
	clear(d.events[:])
}

// dropReason converts a SubscriptionDropped frame to an error.
func dropReason(reply messages.Reply) error {
	var dropped pb.SubscriptionDropped
	if err := reply.Unmarshal(&dropped); err != nil {
		return fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	}

	switch dropped.GetReason() {
	case pb.SubscriptionDropped_Unsubscribed, pb.SubscriptionDropped_PersistentSubscriptionDeleted:
		return errDropped // the next attempt to join shows whether the group still exists
	case pb.SubscriptionDropped_AccessDenied:
		return eventstore.ErrAccessDenied
	case pb.SubscriptionDropped_NotFound:
		return ErrGroupNotFound
	case pb.SubscriptionDropped_SubscriberMaxCountReached:
		return ErrTooManySubscribers
	}
	return fmt.Errorf("%w: the server dropped the subscription: reason %d", eventstore.ErrProtocol, dropped.GetReason())
}
