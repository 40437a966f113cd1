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
	"github.com/goeventstore/eventstore/internal/app/private"
)

// command is a ProcessCommand request together with its parsed headers.
type command struct {
	*chiefpb.ProcessCommandRequest
	conditions
	propagated []string          // headers to forward to the writer, as alternating names and values
	persisted  []*chiefpb.Header // headers to store with the events
	states     reservation       // counts the entity states that this command holds toward the memory limit
}

// processCommand applies a command to the entity's current state and stores the resulting events. If another process
// changes the entity first, it starts over with the new state. So the state in the reply was current at some moment
// during the request.
func (s *Service) processCommand(ctx context.Context, r *chiefpb.ProcessCommandRequest) (*chiefpb.ProcessCommandResponse, error) {
	if missing(r.GetCommand()) {
		return nil, status.Error(codes.InvalidArgument, "no command sent")
	}

	received, _ := metadata.FromIncomingContext(ctx)
	c := &command{ProcessCommandRequest: r, states: reservation{budget: &s.memory.states}}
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

	// Count the command toward the memory limit until it is answered.
	waiting := reservation{budget: &s.memory.commands}
	defer waiting.release()
	if err := waiting.add(proto.Size(r) + headerBytes(received) + commandOverhead); err != nil {
		return nil, err
	}

	ctx = withTraceHeaders(ctx, received)
	var after entity
	connection := private.Session(s.client).Connection()
	_, err = s.engine.Do(ctx, engine.Request[struct{}]{
		Stream: s.stream(r.GetEntityId()),
		ID:     c.key,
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
	// A command with an idempotency key is safe to retry, so report UNAVAILABLE even though it may be stored.
	case c.key != "" && eventstore.MaybeApplied(err) && ctx.Err() == nil:
		return nil, failure(codes.Unavailable, ReasonMaybeStored, "the command's events may have been stored: "+err.Error())
	}
	return nil, err
}

// decide makes one attempt at a command. It loads the entity, and returns the updated entity and the events to append.
func (s *Service) decide(ctx context.Context, t *engine.Turn[struct{}], c *command) (entity, []eventstore.EventData, error) {
	c.states.release() // free the memory that the previous attempt reserved
	connection := s.engine.Streams.Connection()
	before, err := s.load(ctx, c.GetEntityId())
	if err != nil {
		return before, nil, err
	}
	if err := c.states.add(proto.Size(before.revision())); err != nil {
		return before, nil, err
	}
	if err := t.Use(engine.Watermark{Last: before.last, ID: before.lastID, Connection: connection}, true); err != nil {
		return before, nil, err
	}

	// A retry of a command that was already stored gets the original result, and appends nothing.
	if first, found, err := s.resultOf(ctx, t, c.key, before); found || err != nil {
		return first, nil, err
	}
	if err := c.check(before); err != nil {
		return before, nil, err
	}

	after, events, err := s.handle(ctx, before, c)
	if err != nil || len(events) == 0 {
		return after, nil, err
	}

	if events[len(events)-1].Metadata, err = s.encodeKeys(c.key, after.meta.GetRevisionNumber(), before.keys); err != nil {
		return after, nil, err
	}
	return after, events, s.limitEvents(ctx, before)
}

const (
	// maxAppend limits the bytes that one command can append, including the entity state stored with each event.
	maxAppend = 64 << 20
	// defaultStateBytes is the default size limit for a state. It leaves 1 MiB of a 4 MiB gRPC message for the command
	// or event that travels with the state.
	defaultStateBytes = 3 << 20
	// eventAllowance is the extra space that an event and its metadata may use on top of the state size limit. It is a
	// little under 1 MiB, which leaves space for the other fields of a gRPC message, such as a subscription ID.
	eventAllowance = 1000 << 10
)

// handle runs the application's business rules (Config.Writer) on a command. They turn the command into events, and
// then compute the state after each event. handle returns the updated entity and the encoded events.
func (s *Service) handle(ctx context.Context, e entity, c *command) (entity, []eventstore.EventData, error) {
	// The writer gets copies, because it may change its arguments. The originals are stored, returned, or used again
	// after a conflict.
	withHeaders := metadata.AppendToOutgoingContext(ctx, c.propagated...)
	events, err := s.cfg.Writer.HandleCommand(withHeaders, proto.CloneOf(c.GetCommand()), proto.CloneOf(e.state), proto.CloneOf(e.meta))
	if err != nil {
		return e, nil, err
	}

	var stored []eventstore.EventData
	size := 0
	before := proto.Size(e.state)
	now := timestamppb.New(time.Now())
	for _, event := range events {
		if missing(event) {
			continue
		}
		if err := s.check("event", event, s.eventTypes); err != nil {
			return e, nil, err
		}

		e.last++
		if e.last >= math.MaxUint32 {
			return e, nil, status.Error(codes.FailedPrecondition, "the entity has reached the maximum revision number")
		}
		e.meta = &chiefpb.MetaData{EntityId: e.meta.GetEntityId(), RevisionNumber: uint32(e.last + 1), RevisionDate: now, Headers: c.persisted}

		e.state, err = s.cfg.Writer.HandleEvent(ctx, proto.CloneOf(event), proto.CloneOf(e.state), proto.CloneOf(e.meta))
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
		size += len(data.Data)
		if size > maxAppend {
			return e, nil, status.Errorf(codes.ResourceExhausted, "the command's events and their states exceed the limit of %d bytes", maxAppend)
		}
		if err := c.states.add(len(data.Data)); err != nil {
			return e, nil, err
		}
		stored = append(stored, data)
	}
	return e, stored, nil
}

// checkSize rejects a new revision that exceeds the size limits. before is the size of the currently stored state. If
// that state is already too large, the limits are relaxed so that commands can still shrink it.
func (s *Service) checkSize(r *chiefpb.Revision, before int) error {
	if size := proto.Size(r.GetState()); size > max(s.cfg.MaxStateBytes, before) {
		return failure(codes.ResourceExhausted, ReasonNotStored,
			fmt.Sprintf("the new state is %d bytes, which exceeds the limit of %d: make the state smaller or raise the limit", size, s.cfg.MaxStateBytes))
	}

	limit := s.cfg.MaxStateBytes + eventAllowance
	if before > limit {
		limit = before + eventAllowance
	}
	if size := proto.Size(r); size > limit {
		return failure(codes.ResourceExhausted, ReasonNotStored, fmt.Sprintf(
			"an event with its state and metadata is %d bytes, which exceeds the limit of %d: make them smaller or raise the state limit", size, limit))
	}
	return nil
}

// missing reports whether a message is nil or empty. Both mean "not set", because some languages send an empty message
// in place of nil.
func missing(m *anypb.Any) bool { return m.GetTypeUrl() == "" && len(m.GetValue()) == 0 }

// check rejects an event or state whose type is not on the allow list. It accepts everything unless Config.CheckTypes
// is set.
func (s *Service) check(what string, m *anypb.Any, allowed map[protoreflect.FullName]bool) error {
	if s.cfg.CheckTypes && !allowed[m.MessageName()] {
		return status.Errorf(codes.InvalidArgument, "invalid %s: %s", what, m.GetTypeUrl())
	}
	return nil
}
