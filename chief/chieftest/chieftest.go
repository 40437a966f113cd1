// Package chieftest helps you test write handlers and clients of package chief.
//
// [Run] starts the service inside the test, on an embedded server:
//
//	accounts := chieftyped.NewClient[*bankpb.BankAccount](chieftest.Run(t, chief.Config{Writer: rules}))
//
// [For] tests business rules in given-when-then style without a service, and [Fake] stands in for the service when you
// test a program that sends commands.
package chieftest

import (
	"cmp"
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/chief"
	"github.com/goeventstore/eventstore/eventstoretest"
)

// Run starts a service on its own embedded server and returns a connection to it. Everything is shut down when the test
// ends. Config.Service defaults to "test".
//
// To use a write handler that is a generated gRPC server, see [Serve].
func Run(tb testing.TB, cfg chief.Config) *grpc.ClientConn {
	tb.Helper()
	return RunOn(tb, eventstoretest.Run(tb, eventstoretest.ForceEmbedded()).Client(tb), cfg)
}

// RunOn is like [Run], but stores events through client. Use it to run several services on one server, or to inject
// faults between a service and its server.
func RunOn(tb testing.TB, client *eventstore.Client, cfg chief.Config) *grpc.ClientConn {
	tb.Helper()
	cfg.Service = cmp.Or(cfg.Service, "test")

	service, err := chief.New(client, cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = service.Close() })

	return Serve(tb, func(server *grpc.Server) { service.Register(server) })
}

// Serve starts an in-memory gRPC server with the services that register adds, and returns a connection to it. Both are
// shut down when the test ends. For example, to run a write handler that uses generated code:
//
//	handler := chieftest.Serve(t, func(s *grpc.Server) {
//		cospb.RegisterWriteSideHandlerServiceServer(s, &bankHandler{})
//	})
//	conn := chieftest.Run(t, chief.Config{Writer: chief.RemoteWriter(handler)})
func Serve(tb testing.TB, register func(*grpc.Server)) *grpc.ClientConn {
	tb.Helper()
	server, listener := grpc.NewServer(), bufconn.Listen(1<<20)
	register(server)
	served := make(chan error, 1) // buffered, so that the goroutine can always exit
	go func() { served <- server.Serve(listener) }()

	conn, err := grpc.NewClient("passthrough:test", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		tb.Fatal(err)
	}

	tb.Cleanup(func() {
		_ = conn.Close()
		server.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			tb.Errorf("serve the service: %v", err)
		}
	})
	return conn
}
