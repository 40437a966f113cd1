// Package freeport chooses the ports of programs that tests start.
package freeport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
)

// Address returns a free address on loopback. Its port is below those that the kernel hands out, so that no other
// socket gets it before the program listens, or while the program is down.
func Address(tb testing.TB) string {
	tb.Helper()
	var err error
	for range 100 {
		address := fmt.Sprint("127.0.0.1:", 20_000+rand.IntN(7000))
		var l net.Listener
		l, err = new(net.ListenConfig).Listen(tb.Context(), "tcp", address)
		if err == nil {
			_ = l.Close()
			return address
		}
	}
	tb.Fatalf("find a free port: %v", err)
	return ""
}
