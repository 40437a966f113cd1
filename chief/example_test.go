package chief_test

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/internal/cospb"
	"github.com/goeventstore/eventstore/server"
)

// This example uses a Writer written in Go. To call a write handler in another program, use RemoteWriter.
func Example() {
	if err := runBank(context.Background()); err != nil {
		fmt.Println(err)
	}
	// Output:
	// the balance is 3 at revision 2
	// it was 5
	// it was 3
}

func runBank(ctx context.Context) error {
	srv, err := server.Start(server.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = srv.Close() }()
	client, err := eventstore.Connect(ctx, srv.URL())
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()

	service, err := chief.New(client, chief.Config{Service: "bank", Writer: bank{}})
	if err != nil {
		return err
	}
	defer func() { _ = service.Close() }()
	grpcServer := grpc.NewServer()
	service.Register(grpcServer)
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() { _ = grpcServer.Serve(listener) }()
	defer grpcServer.Stop()

	// The application uses its own generated code.
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	// The idempotency key makes it safe to retry, so the second call below has no effect.
	ctx = metadata.AppendToOutgoingContext(ctx, chief.IdempotencyKeyHeader, "d34f")
	bank := cospb.NewChiefOfStateServiceClient(conn)
	command := &cospb.ProcessCommandRequest{EntityId: "account-7", Command: pack(wrapperspb.String("5 -2"))}
	if _, err := bank.ProcessCommand(ctx, command); err != nil {
		return err
	}
	after, err := bank.ProcessCommand(ctx, command)
	if err != nil {
		return err
	}
	fmt.Println("the balance is", balanceOf(after.GetState()), "at revision", after.GetMeta().GetRevisionNumber())
	for revision, err := range service.History(ctx, "account-7", 0) {
		if err != nil {
			return err
		}
		fmt.Println("it was", balanceOf(revision.GetState()))
	}
	return nil
}
