package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/goeventstore/eventstore/bench/contend"
	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
	"github.com/goeventstore/eventstore/subscription"
)

// grpcCase is the name for all of grpcCases.
const grpcCase = "grpc"

// grpcCases compare the library with the official client. Both speak gRPC to the embedded server.
var grpcCases = []benchCase{
	{"grpc/long", contend.Task{GRPC: true, Read: true, Owned: true, Size: 256, Events: streamEvents}},
	{"grpc/short", contend.Task{GRPC: true, Read: true, Owned: true, Size: 256, Events: 10}},
	{"grpc/catchup", catchUp(0, 0)},
	{"grpc/append1", contend.Task{GRPC: true, InFlight: 1, Size: 256}},
	{"grpc/append64", contend.Task{GRPC: true, InFlight: 64, Size: 256}},
	{"grpc/far", catchUp(20*time.Millisecond, 0)},
	{"grpc/far4096", catchUp(20*time.Millisecond, 4096)},
}

func catchUp(roundTrip time.Duration, page int) contend.Task {
	t := contend.Task{GRPC: true, Read: true, CatchUp: true, Size: 256, Events: streamEvents, Page: page, RoundTrip: roundTrip}
	if roundTrip > 0 {
		t.Events = 50_000 // so that the start of a subscription matters little
	}
	return t
}

// catchUp subscribes from the start, and leaves after the last event.
func (l *libraryLoad) catchUp() error {
	sub, err := subscription.Open(l.ctx, l.client, subscription.Config{Stream: l.Stream, PageSize: l.Page})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }()
	for n := range int64(l.Events) {
		e, err := sub.Recv(l.ctx)
		if err != nil {
			return err
		}
		if !contend.Check(n, e.Event.Number, e.Event.Data, l.Size) {
			return fmt.Errorf("event %d is %+v", n, e.Event)
		}
	}
	return nil
}

// openLine returns an address that leads to addr with a delay. It serves until the process ends.
func openLine(addr string, roundTrip time.Duration) (string, error) {
	ctx := context.Background()
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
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
