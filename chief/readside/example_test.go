package readside_test

import (
	"context"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chiefpb"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/rules"
	"github.com/goeventstore/eventstore/chief/readside"
	"github.com/goeventstore/eventstore/server"
)

// This example opens a bank account, and then runs a read side that prints its balance.
func Example() {
	if err := printBalances(context.Background()); err != nil {
		fmt.Println(err)
	}
	// Output: account 7 has 500 cents
}

func printBalances(ctx context.Context) error {
	srv, err := server.Start(server.Config{})
	if err != nil {
		return err
	}
	defer func() { _ = srv.Close() }()
	client, err := eventstore.Connect(ctx, srv.AdminURL()) // read sides need permission to read $all
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	if err := openAccount(ctx, client); err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	handler := chieftyped.NewReadHandler(func(_ context.Context, _ proto.Message, account *bankpb.BankAccount, meta *chiefpb.MetaData) error {
		fmt.Println("account", meta.GetEntityId(), "has", account.GetAccountBalance(), "cents")
		stop() // a real read side runs until the program shuts down
		return nil
	})
	sides, err := readside.New(client, readside.Config{
		Service: "bank",
		Sides:   []readside.Side{{ID: "balances", Handler: handler}},
	})
	if err != nil {
		return err
	}
	return sides.Run(ctx)
}

// openAccount starts the bank's service and sends it one command.
func openAccount(ctx context.Context, client *eventstore.Client) error {
	service, err := chief.New(client, chief.Config{Service: "bank", Writer: rules.Writer})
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
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	_, _, err = chieftyped.NewClient[*bankpb.BankAccount](conn).ProcessCommand(ctx, "7", &bankpb.OpenAccount{Owner: "Ada", Balance: 500})
	return err
}
