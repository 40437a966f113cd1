package subscription

import (
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// This file has everything that differs between a single stream, whose checkpoints are event numbers, and all streams,
// whose checkpoints are positions. The state machine only compares checkpoints with each other.

// checkpointAt returns the checkpoint at an event, not after it.
func (s *Subscription) checkpointAt(e *eventstore.ResolvedEvent) eventstore.Checkpoint {
	if s.all {
		return eventstore.AtPosition(e.Position)
	}
	return eventstore.At(e.Original().Number)
}

// afterNumber returns the checkpoint after the event with this number, or Start for -1.
func afterNumber(number int64) eventstore.Checkpoint {
	if number < 0 {
		return eventstore.Start
	}
	return eventstore.After(number)
}

// checkpointInterval is the number of events after which a server that filters sends CheckpointReached.
const checkpointInterval = 100

// subscribeRequest returns the request for new events.
func (s *Subscription) subscribeRequest() messages.Request {
	stream := s.cfg.Stream
	if s.all {
		stream = ""
	}
	if s.serverFilters {
		return messages.Of(messages.FilteredSubscribeToStream, &pb.FilteredSubscribeToStream{
			EventStreamId: &stream, ResolveLinkTos: proto.Bool(!s.cfg.RawLinks), Filter: s.serverFilter,
			CheckpointInterval: proto.Int32(checkpointInterval),
		})
	}
	return messages.Of(messages.SubscribeToStream, &pb.SubscribeToStream{
		EventStreamId: &stream, ResolveLinkTos: proto.Bool(!s.cfg.RawLinks),
	})
}

// confirmedEnd returns the end of the stream at the moment when the server confirmed.
func (s *Subscription) confirmedEnd(m *pb.SubscriptionConfirmation, numbers32 bool) (eventstore.Checkpoint, error) {
	if s.all {
		last := m.GetLastCommitPosition()
		if last < 0 {
			return eventstore.Start, nil
		}
		return eventstore.AfterPosition(eventstore.Position{Commit: last, Prepare: last}), nil
	}
	last := m.GetLastEventNumber()
	if last == messages.DeletedNumber || last == messages.DeletedNumber32 && numbers32 {
		return eventstore.Checkpoint{}, eventstore.ErrStreamDeleted
	}
	return afterNumber(last), nil
}
