package chief

import (
	"cmp"
	"context"
	"errors"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/internal/subscribepb"
	"github.com/goeventstore/eventstore/chief/internal/unary"
)

// This file implements the subscription methods that clients of Chief of State, the server that we emulate, expect.
// These subscriptions deliver only new events, and each has an ID with which a client can cancel it.

var (
	errNoSubscriptions = status.Error(codes.Unimplemented, "subscriptions are disabled: set COS_SUBSCRIPTION_ENABLED or Config.Subscriptions")
	errUnsubscribed    = errors.New("the client has unsubscribed")
)

// addSubscriptionMethods adds Subscribe, SubscribeAll, Unsubscribe and UnsubscribeAll to a gRPC service description.
func (s *Service) addSubscriptionMethods(service *grpc.ServiceDesc) {
	service.Methods = append(service.Methods,
		unary.Method(serviceName, "Unsubscribe", s.unsubscribe),
		unary.Method(serviceName, "UnsubscribeAll", s.unsubscribe),
	)

	service.Streams = []grpc.StreamDesc{
		{StreamName: "Subscribe", ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
			r := new(subscribepb.SubscribeRequest)
			return s.serveSubscriber(stream, r, func(who subscriber, send func(*chiefpb.Revision) error) error {
				return s.subscribe(stream.Context(), who, &chiefpb.SubscribeRequest{EntityId: r.GetEntityId()},
					func(r *chiefpb.SubscribeResponse) error { return send(r.GetRevision()) })
			})
		}},
		{StreamName: "SubscribeAll", ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
			return s.serveSubscriber(stream, new(subscribepb.SubscribeAllRequest), func(who subscriber, send func(*chiefpb.Revision) error) error {
				return s.subscribeAll(stream.Context(), who, new(chiefpb.SubscribeAllRequest),
					func(r *chiefpb.SubscribeAllResponse) error { return send(r.GetRevision()) })
			})
		}},
	}
}

// serveSubscriber handles one Subscribe or SubscribeAll call. It decodes the client's message into request. Then it
// calls the follow function, and sends each resulting revision to the client. Unsubscribing is not an error.
func (s *Service) serveSubscriber(
	stream grpc.ServerStream, request interface{ GetSubscriptionId() string }, follow func(subscriber, func(*chiefpb.Revision) error) error,
) error {
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	id := cmp.Or(request.GetSubscriptionId(), uuid.NewString())
	if err := s.checkSubscriptionID(id); err != nil {
		return err
	}

	err := follow(subscriber{id: id, isRemote: true}, func(r *chiefpb.Revision) error {
		if r == nil {
			// Sending the headers tells the client that the subscription has started. Ignore the error, because an
			// interceptor may have sent them already.
			_ = stream.SendHeader(nil)
			return nil
		}
		return stream.SendMsg(&subscribepb.SubscribeResponse{Event: r.GetEvent(), ResultingState: r.GetState(), Meta: r.GetMeta(), SubscriptionId: id})
	})
	if errors.Is(err, errUnsubscribed) {
		return nil
	}
	return statusError(err)
}

func (s *Service) checkSubscriptionID(id string) error {
	if !s.cfg.Subscriptions {
		return errNoSubscriptions
	}
	return checkID("subscription", id)
}

// unsubscribe cancels all subscriptions in this process that have the given ID. As in Chief of State, an unknown ID is
// not an error.
func (s *Service) unsubscribe(_ context.Context, r *subscribepb.UnsubscribeRequest) (*subscribepb.UnsubscribeResponse, error) {
	if err := s.checkSubscriptionID(r.GetSubscriptionId()); err != nil {
		return nil, err
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for cancel := range s.subscriptions[r.GetSubscriptionId()] {
		(*cancel)(errUnsubscribed)
	}
	return &subscribepb.UnsubscribeResponse{SubscriptionId: r.GetSubscriptionId()}, nil
}
