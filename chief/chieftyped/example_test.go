package chieftyped_test

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/rules"
	"github.com/goeventstore/eventstore/server"
)

func ExampleNewWriter() {
	writer := chieftyped.NewWriter(
		func(_ context.Context, command proto.Message, _ *bankpb.BankAccount, _ *chiefpb.MetaData) ([]proto.Message, error) {
			credit, ok := command.(*bankpb.CreditAccount)
			if !ok {
				return nil, status.Error(codes.InvalidArgument, "unknown command")
			}
			return []proto.Message{&bankpb.AccountCredited{Amount: credit.GetAmount()}}, nil
		},
		func(_ context.Context, event proto.Message, account *bankpb.BankAccount, _ *chiefpb.MetaData) (*bankpb.BankAccount, error) {
			if credited, ok := event.(*bankpb.AccountCredited); ok {
				account.AccountBalance += credited.GetAmount()
			}
			return account, nil
		},
	)
	ctx := context.Background()
	err := withService(ctx, writer, func(conn *grpc.ClientConn) error {
		accounts := chieftyped.NewClient[*bankpb.BankAccount](conn)
		account, meta, err := accounts.ProcessCommand(ctx, "7", &bankpb.CreditAccount{Amount: 500})
		if err != nil {
			return err
		}
		fmt.Println(account.GetAccountBalance(), "cents at revision", meta.GetRevisionNumber())
		return nil
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output: 500 cents at revision 1
}

// This example follows an account from its first revision until it is empty.
func ExampleClient_Subscribe() {
	ctx := context.Background()
	err := withService(ctx, rules.Writer, func(conn *grpc.ClientConn) error {
		accounts := chieftyped.NewClient[*bankpb.BankAccount](conn)
		for _, command := range []proto.Message{&bankpb.OpenAccount{Owner: "Ada", Balance: 500}, &bankpb.DebitAccount{Amount: 500}} {
			if _, _, err := accounts.ProcessCommand(ctx, "7", command); err != nil {
				return err
			}
		}
		for revision, err := range accounts.Subscribe(ctx, "7", 1) {
			if err != nil {
				return err
			}
			fmt.Println(revision.State.GetAccountBalance(), "cents at revision", revision.Meta.GetRevisionNumber())
			if revision.State.GetAccountBalance() == 0 {
				break
			}
		}
		return nil
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output:
	// 500 cents at revision 1
	// 0 cents at revision 2
}

// withService runs a service on an embedded server, and calls use with a connection to it.
func withService(ctx context.Context, writer chief.Writer, use func(*grpc.ClientConn) error) error {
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
	service, err := chief.New(client, chief.Config{Service: "bank", Writer: writer, Subscriptions: true})
	if err != nil {
		return err
	}
	defer func() { _ = service.Close() }()

	grpcServer := grpc.NewServer(service.ServerOptions()...)
	service.Register(grpcServer)
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go func() { _ = grpcServer.Serve(listener) }()
	defer grpcServer.Stop()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return use(conn)
}
