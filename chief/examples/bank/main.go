// Command bank demonstrates package chief with bank accounts. It starts an embedded server and the service, opens an
// account, and prints the result of each command:
//
//	go run ./chief/examples/bank
//
// The business rules are in the directory rules, and the directory node has the same rules in JavaScript. To use those,
// run "node handler.js 50051" there, and then:
//
//	go run ./chief/examples/bank -handler 127.0.0.1:50051
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/chief/chieftyped"
	"github.com/goeventstore/eventstore/chief/examples/bank/bankpb"
	"github.com/goeventstore/eventstore/chief/examples/bank/rules"
	"github.com/goeventstore/eventstore/server"
)

func main() {
	handler := flag.String("handler", "", "`address` of a write handler. Default: the rules in Go")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *handler); err != nil {
		log.Fatal(err)
	}
}

// run starts an embedded server and the service, and then calls the service over gRPC as a separate program would.
func run(ctx context.Context, out io.Writer, handler string) error {
	srv, err := server.Start(server.Config{})
	if err != nil {
		return err
	}
	defer srv.Close()
	client, err := eventstore.Connect(ctx, srv.URL())
	if err != nil {
		return err
	}
	defer client.Close()

	cfg := chief.Config{Service: "bank", Writer: rules.Writer}
	if handler != "" {
		conn, err := grpc.NewClient(handler, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		defer conn.Close()
		cfg.Writer = chief.RemoteWriter(conn)
	}
	service, err := chief.New(client, cfg)
	if err != nil {
		return err
	}
	defer service.Close()

	grpcServer := grpc.NewServer()
	service.Register(grpcServer)
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	go grpcServer.Serve(listener)
	defer grpcServer.Stop()

	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()

	sendCommands(ctx, out, chieftyped.NewClient[*bankpb.BankAccount](conn))
	return nil
}

// sendCommands sends a few commands to one account, and prints the balance or the error after each.
func sendCommands(ctx context.Context, out io.Writer, accounts *chieftyped.Client[*bankpb.BankAccount]) {
	for _, command := range []proto.Message{
		&bankpb.OpenAccount{},
		&bankpb.OpenAccount{Owner: "Ada", Balance: 500},
		&bankpb.CreditAccount{Amount: 250},
		&bankpb.DebitAccount{Amount: 1000},
		&bankpb.GetAccount{},
	} {
		fmt.Fprintf(out, "%s: ", command.ProtoReflect().Descriptor().Name())
		account, meta, err := accounts.ProcessCommand(ctx, "account 7", command)
		if err != nil {
			fmt.Fprintln(out, status.Convert(err).Message())
			for _, detail := range status.Convert(err).Details() {
				if bad, ok := detail.(*errdetails.BadRequest); ok {
					fmt.Fprintln(out, "  the wrong field is", bad.GetFieldViolations()[0].GetField())
				}
			}
			continue
		}
		fmt.Fprintln(out, account.GetAccountOwner(), "has", account.GetAccountBalance(), "cents after event", meta.GetRevisionNumber())
	}
}
