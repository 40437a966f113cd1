package groupconfig

import (
	"context"
	"fmt"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/private"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
	"github.com/goeventstore/eventstore/messages/pb"
)

// Change returns the request that creates or updates a group. It validates nothing, so that it can send any settings
// that servers accept. The numbers must fit in 32 bits. where is the filter of a new group on $all.
func Change(command messages.Command, s *Settings, from eventstore.Checkpoint, where eventstore.Filter) messages.Request {
	start, _ := StoredStart(from).Number()
	if from.IsEnd() {
		start = -1
	}

	n := func(n int) *int32 { return new(int32(n)) } // #nosec G115 -- callers must keep settings within int32
	// The requests to create and to update a subscription have the same fields, so this type serves for both.
	m := &pb.CreatePersistentSubscription{
		SubscriptionGroupName:      &s.Name,
		EventStreamId:              &s.Stream,
		ResolveLinkTos:             &s.ResolveLinks,
		StartFrom:                  &start,
		MessageTimeoutMilliseconds: n(int(s.MessageTimeout)),
		RecordStatistics:           &s.Statistics,
		LiveBufferSize:             n(s.LiveBuffer),
		ReadBatchSize:              n(s.ReadBatch),
		BufferSize:                 n(s.Buffer),
		MaxRetryCount:              n(s.MaxRetries),
		PreferRoundRobin:           new(s.Strategy == "RoundRobin"), // for servers without named strategies
		CheckpointAfterTime:        n(int(s.CheckpointAfter)),
		CheckpointMaxCount:         n(s.CheckpointMax),
		CheckpointMinCount:         n(s.CheckpointMin),
		SubscriberMaxCount:         n(s.MaxSubscribers),
		NamedConsumerStrategy:      &s.Strategy,
	}

	if s.Stream == eventstore.AllStreams {
		position, _ := from.Position()
		if from.IsEnd() {
			position = eventstore.Position{Commit: -1, Prepare: -1}
		}
		filter, _ := private.FilterMessage(where) // nil without a filter; the caller has already rejected invalid filters
		tcpext.AddStartAndFilter(m, tcpext.Position(position), filter)
	}
	return messages.Of(command, m)
}

// Removal returns the request that deletes a group.
func Removal(stream, name string) messages.Request {
	m := &pb.DeletePersistentSubscription{SubscriptionGroupName: &name, EventStreamId: &stream}
	return messages.Of(messages.DeletePersistentSubscription, m)
}

// Send sends a request built by Change or Removal. It returns conflict if the group to create already exists, or if the
// group to update or delete does not.
func Send(ctx context.Context, c *eventstore.Client, r messages.Request, conflict error, opts ...eventstore.CallOption) error {
	received, err := c.Call(ctx, r, opts...)
	if err != nil {
		return err
	}

	// The replies to create, update and delete requests have the same wire format, so this type decodes all three.
	var reply pb.CreatePersistentSubscriptionCompleted
	if err := received.Unmarshal(&reply); err != nil {
		return fmt.Errorf("%w: %w", eventstore.ErrProtocol, err)
	}
	switch reply.GetResult() {
	case pb.CreatePersistentSubscriptionCompleted_Success:
		return nil
	case pb.CreatePersistentSubscriptionCompleted_AlreadyExists:
		return conflict
	case pb.CreatePersistentSubscriptionCompleted_Fail:
		return &eventstore.ServerError{Command: r.Command(), Message: reply.GetReason()}
	case pb.CreatePersistentSubscriptionCompleted_AccessDenied:
		return fmt.Errorf("%w: the server says %q", eventstore.ErrAccessDenied, reply.GetReason())
	}
	return fmt.Errorf("%w: result %d %s", eventstore.ErrProtocol, reply.GetResult(), reply.GetReason())
}
