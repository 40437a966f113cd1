package chief_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/internal/testkit/restore"
)

// slowSubscriber is a gRPC server with one client, which calls a function for each revision.
type slowSubscriber struct {
	grpc.ServerStream
	server  chiefpb.SubscriptionServiceServer
	context func() context.Context
	receive func()
}

func (s *slowSubscriber) RegisterService(_ *grpc.ServiceDesc, service any) {
	if server, ok := service.(chiefpb.SubscriptionServiceServer); ok {
		s.server = server
	}
}

func (s *slowSubscriber) Context() context.Context { return s.context() }

func (s *slowSubscriber) Send(r *chiefpb.SubscribeResponse) error {
	if r.GetRevision() != nil {
		s.receive()
	}
	return nil
}

// The service closes the subscription of a slow client, and opens a new one later.
func TestARestoreWhileASubscriberIsSlow(t *testing.T) {
	restore.Run(t, func(t *testing.T, p *restore.Pair) {
		serviceWith := func(client *eventstore.Client, command string) *chief.Service {
			service, err := chief.New(client, chief.Config{Service: "bank", Writer: bank{}, Subscriptions: true})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, service.Close()) })
			newNode(t, serve(t, func(s *grpc.Server) { service.Register(s) }), service).ok("7", command)
			return service
		}
		serviceWith(p.Backup.Direct, "5 6")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		received := 0
		client := &slowSubscriber{context: func() context.Context { return ctx }, receive: func() {
			received++
			time.Sleep(time.Second)
			p.Restore()
		}}
		serviceWith(p.Client, "1").Register(client)
		err := client.server.Subscribe(&chiefpb.SubscribeRequest{EntityId: "7", FromRevision: new(uint32)}, client)
		requireStatus(t, err, codes.OutOfRange, "subscribe from the start")
		require.ErrorIs(t, err, eventstore.ErrHistoryChanged)
		require.Equal(t, 1, received)
	})
}
