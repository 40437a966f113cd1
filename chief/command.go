package chief

import (
	"context"
	"math"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/engine"
)

// processCommand handles a command with the state that the entity has now. When another process stores an event before the
// new events are stored, it starts again. So it also answers with a state that was the last one during the request.
func (s *Service) processCommand(ctx context.Context, r *chiefpb.ProcessCommandRequest) (*chiefpb.ProcessCommandResponse, error) {
	if missing(r.GetCommand()) {
		return nil, status.Error(codes.InvalidArgument, "no command sent")
	}
	conditions, err := conditionsOf(ctx)
	if err != nil {
		return nil, err
	}
	headers, err := s.persistedHeaders(ctx)
	if err != nil {
		return nil, err
	}
	var after entity
	_, err = s.engine.Do(ctx, engine.Request[struct{}]{
		Stream: s.stream(r.GetEntityId()),
		Decide: func(ctx context.Context, t *engine.Turn[struct{}]) (events []eventstore.EventData, err error) {
			after, events, err = s.decide(ctx, t, r, conditions, headers)
			return events, err
		},
	})
	switch {
	case err == nil:
		return &chiefpb.ProcessCommandResponse{State: after.state, Meta: after.meta}, nil
	case conditions.key != "" && eventstore.MaybeApplied(err) && ctx.Err() == nil: // clients may repeat this one
		return nil, failure(codes.Unavailable, ReasonMaybeStored, "the events of the command may have been stored: "+err.Error())
	}
	return nil, err
}

// decide reads an entity, and returns the events of a command and the entity after them.
func (s *Service) decide(
	ctx context.Context, t *engine.Turn[struct{}], r *chiefpb.ProcessCommandRequest, conditions conditions, headers []*chiefpb.Header,
) (entity, []eventstore.EventData, error) {
	connection := s.engine.Streams.Connection()
	before, err := s.load(ctx, r.GetEntityId())
	if err == nil {
		err = t.Use(engine.Mark{Last: before.last, ID: before.lastID, Connection: connection}, true)
	}
	if err != nil {
		return before, nil, err
	}
	if first, found, err := s.resultOf(ctx, conditions.key, before); found || err != nil {
		return first, nil, err
	}
	if err := conditions.check(before); err != nil {
		return before, nil, err
	}
	after, events, err := s.handle(ctx, before, r.GetCommand(), headers)
	if err != nil || len(events) == 0 {
		return after, nil, err
	}
	if events[len(events)-1].Metadata, err = s.remember(conditions.key, after.meta.GetRevisionNumber(), before.keys); err != nil {
		return after, nil, err
	}
	return after, events, s.limitEvents(ctx, before)
}

// maxAppend is the size of the largest append.
const maxAppend = 64 << 20

// handle asks the writer what a command does. It returns the events to store, and the entity after them.
func (s *Service) handle(ctx context.Context, e entity, command *anypb.Any, headers []*chiefpb.Header) (entity, []eventstore.EventData, error) {
	events, err := s.cfg.Writer.HandleCommand(s.withPropagatedHeaders(ctx), command, e.state, e.meta)
	if err != nil {
		return e, nil, err
	}
	var stored []eventstore.EventData
	size, now := 0, timestamppb.New(time.Now())
	for _, event := range events {
		if missing(event) {
			continue
		}
		if err := s.check("event", event, s.eventTypes); err != nil {
			return e, nil, err
		}
		if e.last++; e.last >= math.MaxUint32 {
			return e, nil, status.Error(codes.FailedPrecondition, "the entity has as many events as the revision number allows")
		}
		e.meta = &chiefpb.MetaData{EntityId: e.meta.GetEntityId(), RevisionNumber: uint32(e.last + 1), RevisionDate: now, Headers: headers}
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
		data, err := e.encode(event)
		if err != nil {
			return e, nil, err
		}
		if size += len(data.Data); size > maxAppend {
			return e, nil, status.Errorf(codes.ResourceExhausted, "the events of the command and their states have more than %d bytes", maxAppend)
		}
		stored = append(stored, data)
	}
	return e, stored, nil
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
