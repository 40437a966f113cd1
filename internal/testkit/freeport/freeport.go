// Package freeport chooses the ports of servers that tests start. The ports are below those that the kernel hands out, so that no
// other socket gets one before its server listens, or while that server is down.
package freeport

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"testing"

	"github.com/goeventstore/eventstore/internal/testkit/faultnet"
)

// Address returns a free address on loopback.
func Address(tb testing.TB) string {
	tb.Helper()
	l, err := listen(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	_ = l.Close()
	return l.Addr().String()
}

func listen(ctx context.Context) (l net.Listener, err error) {
	for range 100 {
		l, err = new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint("127.0.0.1:", 20_000+rand.IntN(7000)))
		if err == nil {
			return l, nil
		}
	}
	return nil, fmt.Errorf("find a free port: %w", err)
}

// Network is the eventstoretest.Network for a cluster whose nodes a test kills. With ports from the kernel, the server of another
// test can get the address of a dead node. Clients trust that address, and would then write to the wrong server.
type Network struct{ faultnet.TCP }

// Listen is net.Listen, but chooses the port for "127.0.0.1:0" itself.
func (n Network) Listen(network, addr string) (net.Listener, error) {
	if addr == "127.0.0.1:0" {
		return listen(context.Background())
	}
	return n.TCP.Listen(network, addr)
}
