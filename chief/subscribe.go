package chief

import (
	"context"
	"errors"
	"iter"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/app/ordering"
	"github.com/goeventstore/eventstore/subscription"
)

// Subscribe returns the revisions of an entity, and then waits for new ones. The entity does not have to exist yet. If
// from is 0 or 1, it begins with the oldest revision that exists. To receive only new revisions, set from to the
// current revision plus 1. A higher from waits for that revision. So to notice a restore from a backup when you resume,
// ask for the last revision that you have got, and compare it.
//
// If the connection to the event store is lost, the sequence resumes after the reconnect without missing a revision. It
// only ever ends with an error, such as that of ctx, or UNAVAILABLE after [Service.Close]. With Config.KeepEvents it
// passes removed revisions. Without, it ends there with OUT_OF_RANGE, which matches [subscription.ErrTruncated].
func (s *Service) Subscribe(ctx context.Context, id string, from uint32) iter.Seq2[*chiefpb.Revision, error] {
	return func(yield func(*chiefpb.Revision, error) bool) {
		err := s.subscribe(ctx, subscriber{}, &chiefpb.SubscribeRequest{EntityId: id, FromRevision: &from}, func(r *chiefpb.SubscribeResponse) error {
			if r.GetRevision() != nil && !yield(r.GetRevision(), nil) {
				return errLoopExited
			}
			return nil
		})
		if !errors.Is(err, errLoopExited) {
			yield(nil, err)
		}
	}
}

// errLoopExited stops a subscription after the caller has broken out of its range loop. The caller never sees this
// error.
var errLoopExited = errors.New("the caller has left the loop")

// SubscribeAll is like [Service.Subscribe], but returns the revisions of all entities in the order in which they were
// stored. Each comes with a checkpoint that you can pass to a later call to resume after it. In the first call, pass
// "start", or "end" to receive only new revisions.
//
// SubscribeAll follows $all, so the client's user needs permission to read it, which only administrators have by
// default. Deleted events may still be delivered until a scavenge removes them.
func (s *Service) SubscribeAll(ctx context.Context, checkpoint string) iter.Seq2[*chiefpb.SubscribeAllResponse, error] {
	return func(yield func(*chiefpb.SubscribeAllResponse, error) bool) {
		err := s.subscribeAll(ctx, subscriber{}, &chiefpb.SubscribeAllRequest{Checkpoint: checkpoint}, func(r *chiefpb.SubscribeAllResponse) error {
			if r.GetRevision() != nil && !yield(r, nil) {
				return errLoopExited
			}
			return nil
		})
		if !errors.Is(err, errLoopExited) {
			yield(nil, err)
		}
	}
}

// subscriber describes the receiver of a subscription's events. The zero value is a Go caller in this process.
type subscriber struct {
	id       string // the ID that a client can pass to Unsubscribe, or empty
	isRemote bool   // true for a gRPC client, to which memory limits apply
}

func (s *Service) subscribe(ctx context.Context, who subscriber, r *chiefpb.SubscribeRequest, send func(*chiefpb.SubscribeResponse) error) error {
	if err := checkID("entity", r.GetEntityId()); err != nil {
		return err
	}

	from := eventstore.Start
	switch {
	case r.FromRevision == nil:
		from = eventstore.End
	case r.GetFromRevision() > 1:
		from = eventstore.At(int64(r.GetFromRevision()) - 1)
	}

	cfg := subscription.Config{Stream: s.stream(r.GetEntityId()), From: from}
	return s.follow(ctx, who, cfg, func(revision *chiefpb.Revision, next eventstore.Checkpoint) error {
		return send(&chiefpb.SubscribeResponse{Revision: revision, NextRevision: uint32(ordering.NextNumber(next) + 1)})
	})
}

func (s *Service) subscribeAll(ctx context.Context, who subscriber, r *chiefpb.SubscribeAllRequest, send func(*chiefpb.SubscribeAllResponse) error) error {
	from := eventstore.End
	if r.GetCheckpoint() != "" {
		err := from.UnmarshalText([]byte(r.GetCheckpoint()))
		if _, isNumber := from.Number(); err != nil || isNumber {
			return status.Errorf(codes.InvalidArgument, `the checkpoint must be "start", "end" or a checkpoint from a response, got %q`, r.GetCheckpoint())
		}
	}

	cfg := subscription.Config{Stream: eventstore.AllStreams, From: from, Where: eventstore.StreamPrefix(s.stream(""))}
	return s.follow(ctx, who, cfg, func(revision *chiefpb.Revision, next eventstore.Checkpoint) error {
		return send(&chiefpb.SubscribeAllResponse{Revision: revision, Checkpoint: next.String()})
	})
}

// addSubscription registers a subscription's cancel function, so that Close or Unsubscribe can stop the subscription.
func (s *Service) addSubscription(id string, cancel *context.CancelCauseFunc) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.closed {
		return errClosed
	}

	if s.subscriptions[id] == nil {
		s.subscriptions[id] = make(map[*context.CancelCauseFunc]bool)
	}
	s.subscriptions[id][cancel] = true
	return nil
}

func (s *Service) removeSubscription(id string, cancel *context.CancelCauseFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.subscriptions[id], cancel)
	if len(s.subscriptions[id]) == 0 {
		delete(s.subscriptions, id)
	}
}

// subscriptionServer implements the gRPC SubscriptionService.
type subscriptionServer struct {
	chiefpb.UnimplementedSubscriptionServiceServer
	service *Service
}

// Subscribe streams the revisions of one entity. It blocks while the client is too slow to accept responses.
func (g subscriptionServer) Subscribe(r *chiefpb.SubscribeRequest, stream grpc.ServerStreamingServer[chiefpb.SubscribeResponse]) error {
	return statusError(g.service.subscribe(stream.Context(), subscriber{isRemote: true}, r, stream.Send))
}

// SubscribeAll streams the revisions of all entities. It blocks while the client is too slow to accept responses.
func (g subscriptionServer) SubscribeAll(r *chiefpb.SubscribeAllRequest, stream grpc.ServerStreamingServer[chiefpb.SubscribeAllResponse]) error {
	return statusError(g.service.subscribeAll(stream.Context(), subscriber{isRemote: true}, r, stream.Send))
}
