package main

import (
	"context"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/rules"
)

// useBank starts the bank, opens an account and changes its balance. It returns the last revision of the account.
func useBank(ctx context.Context, client *eventstore.Client, id string) (revision uint32, err error) {
	service, err := chief.New(client, chief.Config{Service: "bank", Writer: rules.Writer})
	if err != nil {
		return 0, err
	}
	defer service.Close()

	grpcServer := grpc.NewServer()
	service.Register(grpcServer)
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	go grpcServer.Serve(listener)
	defer grpcServer.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return 0, err
	}
	defer conn.Close()

	accounts := chieftyped.NewClient[*bankpb.BankAccount](conn)
	for _, command := range []proto.Message{
		&bankpb.OpenAccount{Owner: "Ada", Balance: 500},
		&bankpb.CreditAccount{Amount: 250},
		&bankpb.DebitAccount{Amount: 100},
	} {
		_, meta, err := accounts.ProcessCommand(ctx, id, command)
		if err != nil {
			return 0, err
		}
		revision = meta.GetRevisionNumber()
	}
	return revision, nil
}
