//go:build !unix

package conn

import "net"

// direct is a stub for the non-blocking socket writer, which is implemented only on Unix.
type direct struct{}

func newDirect(net.Conn) *direct { return nil }

func (*direct) write([]byte) int { return 0 }
