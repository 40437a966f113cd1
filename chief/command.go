package chief

import (
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/app/engine"
)

// command is a request to ProcessCommand with what its headers say.
type command struct {
	*chiefpb.ProcessCommandRequest
	conditions
	propagated []string // names and values
	persisted  []*chiefpb.Header
	states     claim // of its present attempt
}

// processCommand handles a command with the state that the entity has now. When another process stores an event before the
// new events are stored, it starts again. So it also answers with a state that was the last one during the request.
func (s *Service) processCommand(ctx context.Context, r *chiefpb.ProcessCommandRequest) (*chiefpb.ProcessCommandResponse, error) {
	if missing(r.GetCommand()) {
		return nil, status.Error(codes.InvalidArgument, "no command sent")
	}
	received, _ := metadata.FromIncomingContext(ctx)
	c := &command{ProcessCommandRequest: r, states: claim{budget: &s.memory.states}}
	defer c.states.release()
	var err error
	if c.conditions, err = conditionsOf(ctx); err != nil {
		return nil, err
	}
	if c.propagated, err = s.propagatedHeaders(received); err != nil {
		return nil, err
	}
	if c.persisted, err = s.persistedHeaders(received); err != nil {
		return nil, err
	}
	waiting := claim{budget: &s.memory.commands}
	defer waiting.release()
	if err := waiting.add(proto.Size(r) + headerBytes(received) + commandOverhead); err != nil {
		return nil, err
	}
	ctx = withTraceHeaders(ctx, received)
	var after entity
	connection := s.client.Transport().Connection()
	_, err = s.engine.Do(ctx, engine.Request[struct{}]{
		Stream: s.stream(r.GetEntityId()),
		Decide: func(ctx context.Context, t *engine.Turn[struct{}]) (events []eventstore.EventData, err error) {
			after, events, err = s.decide(ctx, t, c)
			return events, err
		},
	})
	switch {
	case err == nil:
		if s.compactor != nil {
			s.compactor.Stored(s.stream(r.GetEntityId()), int64(after.meta.GetRevisionNumber())-1, connection)
		}
		return &chiefpb.ProcessCommandResponse{State: after.state, Meta: after.meta}, nil
	case c.key != "" && eventstore.MaybeApplied(err) && ctx.Err() == nil: // clients may repeat this one
		return nil, failure(codes.Unavailable, ReasonMaybeStored, "the command's events may have been stored: "+err.Error())
	}
	return nil, err
}

// decide reads an entity, and returns the events of a command and the entity after them.
func (s *Service) decide(ctx context.Context, t *engine.Turn[struct{}], c *command) (entity, []eventstore.EventData, error) {
	c.states.release()
	connection := s.engine.Streams.Connection()
	before, err := s.load(ctx, c.GetEntityId())
	if err == nil {
		err = c.states.add(proto.Size(before.revision()))
	}
	if err == nil {
		err = t.Use(engine.Watermark{Last: before.last, ID: before.lastID, Connection: connection}, true)
	}
	if err != nil {
		return before, nil, err
	}
	if first, found, err := s.resultOf(ctx, c.key, before); found || err != nil {
		return first, nil, err
	}
	if err := c.check(before); err != nil {
		return before, nil, err
	}
	after, events, err := s.handle(ctx, before, c)
	if err != nil || len(events) == 0 {
		return after, nil, err
	}
	if events[len(events)-1].Metadata, err = s.remember(c.key, after.meta.GetRevisionNumber(), before.keys); err != nil {
		return after, nil, err
	}
	return after, events, s.limitEvents(ctx, before)
}

const (
	// maxAppend is the size of the largest append.
	maxAppend = 64 << 20
	// defaultStateBytes leaves 1 MiB of a gRPC message for the command or the event that is sent with the state.
	defaultStateBytes = 3 << 20
	// eventRoom is how much larger than the largest state a revision may be. The rest of the 1 MiB is for what a message
	// has besides the revision, such as the id of a subscription.
	eventRoom = 1000 << 10
)

// handle asks the writer what a command does. It returns the events to store, and the entity after them.
func (s *Service) handle(ctx context.Context, e entity, c *command) (entity, []eventstore.EventData, error) {
	events, err := s.cfg.Writer.HandleCommand(metadata.AppendToOutgoingContext(ctx, c.propagated...), c.GetCommand(), e.state, e.meta)
	if err != nil {
		return e, nil, err
	}
	var stored []eventstore.EventData
	size, before, now := 0, proto.Size(e.state), timestamppb.New(time.Now())
	for _, event := range events {
		if missing(event) {
			continue
		}
		if err := s.check("event", event, s.eventTypes); err != nil {
			return e, nil, err
		}
		if e.last++; e.last >= math.MaxUint32 {
			return e, nil, status.Error(codes.FailedPrecondition, "the entity has reached the maximum revision number")
		}
		e.meta = &chiefpb.MetaData{EntityId: e.meta.GetEntityId(), RevisionNumber: uint32(e.last + 1), RevisionDate: now, Headers: c.persisted}
		e.state, err = s.cfg.Writer.HandleEvent(ctx, event, e.state, e.meta)
		if err != nil {
			return e, nil, err
		}
		if missing(e.state) {
			return e, nil, status.Error(codes.InvalidArgument, "event handler replied with empty state")
		}
		if err := s.check("state", e.state, s.stateTypes); err != nil {
			return e, nil, err
		}
		if err := s.checkSize(&chiefpb.Revision{Event: event, State: e.state, Meta: e.meta}, before); err != nil {
			return e, nil, err
		}
		data, err := e.encode(event)
		if err != nil {
			return e, nil, err
		}
		if size += len(data.Data); size > maxAppend {
			return e, nil, status.Errorf(codes.ResourceExhausted, "the command's events and their states exceed the limit of %d bytes", maxAppend)
		}
		if err := c.states.add(len(data.Data)); err != nil {
			return e, nil, err
		}
		stored = append(stored, data)
	}
	return e, stored, nil
}

// checkSize returns an error if a new revision is larger than Config.MaxStateBytes allows. before is the size of the stored
// state. If that is above the limit, the entity must still be able to get smaller.
func (s *Service) checkSize(r *chiefpb.Revision, before int) error {
	if size := proto.Size(r.GetState()); size > max(s.cfg.MaxStateBytes, before) {
		return failure(codes.ResourceExhausted, ReasonNotStored,
			fmt.Sprintf("the new state is %d bytes, which exceeds the limit of %d: make the state smaller or raise the limit", size, s.cfg.MaxStateBytes))
	}
	limit := s.cfg.MaxStateBytes + eventRoom
	if before > limit {
		limit = before + eventRoom
	}
	if size := proto.Size(r); size > limit {
		return failure(codes.ResourceExhausted, ReasonNotStored, fmt.Sprintf(
			"an event with its state and metadata is %d bytes, which exceeds the limit of %d: make them smaller or raise the state limit", size, limit))
	}
	return nil
}

// missing reports whether a message is missing or has no content. Some languages send an empty one instead of none.
func missing(m *anypb.Any) bool { return m.GetTypeUrl() == "" && len(m.GetValue()) == 0 }

// check returns an error if Config.CheckTypes does not allow the type of an event or a state.
func (s *Service) check(what string, m *anypb.Any, allowed map[protoreflect.FullName]bool) error {
	if s.cfg.CheckTypes && !allowed[m.MessageName()] {
		return status.Errorf(codes.InvalidArgument, "invalid %s: %s", what, m.GetTypeUrl())
	}
	return nil
}
