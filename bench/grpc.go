package main

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// grpcCase is the name for all of grpcCases.
const grpcCase = "grpc"

// grpcCases compare the library with the official client.
var grpcCases = []benchCase{
	{"grpc/long", contend.Task{GRPC: true, Read: true, Owned: true, Size: 256, Events: streamEvents}},
	{"grpc/short", contend.Task{GRPC: true, Read: true, Owned: true, Size: 256, Events: 10}},
	{"grpc/append1", contend.Task{GRPC: true, InFlight: 1, Size: 256}},
	{"grpc/append64", contend.Task{GRPC: true, InFlight: 64, Size: 256}},
}

// busyCases are the further appends of headlineCases.
var busyCases = []benchCase{
	{"grpc/append128apart", contend.Task{GRPC: true, InFlight: 128, Apart: true, Size: 256}},
	{"grpc/append1024", contend.Task{GRPC: true, InFlight: 1024, Size: 256}},
}

// headlineCases are the default for a real server over gRPC. The manual states its figures for them.
const headlineCases = "grpc/append1,grpc/append128apart,grpc/append1024," +
	"catchup/stream/0ms,catchup/all/0ms,catchup/filter/0ms"

// openLine returns an address that leads to addr with a delay. It serves until ctx ends.
func openLine(ctx context.Context, addr string, roundTrip time.Duration) (string, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	line := faultnet.Distance{Inner: faultnet.TCP{}, RoundTrip: roundTrip}
	go func() {
		for near, err := l.Accept(); err == nil; near, err = l.Accept() {
			far, err := line.Dial(ctx, "tcp", addr)
			if err != nil {
				_ = near.Close()
				continue
			}
			end := sync.OnceValue(func() error { return errors.Join(near.Close(), far.Close()) })
			forward := func(to, from net.Conn) {
				_, _ = io.Copy(to, from)
				_ = end()
			}
			go forward(near, far)
			go forward(far, near)
		}
	}()
	return l.Addr().String(), nil
}
