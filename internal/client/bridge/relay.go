package bridge

import (
	"context"
	"net"
)

// dialingKey is the key of the bridge in the context of its first dial.
type dialingKey struct{}

// Relay lets eventstoretest see and change the frames between a client and its bridge. Config.Dial calls it with its
// context. Pipe then passes the end of the bridge to wrap, and returns the result instead. With any other context than
// that of the first dial of a bridge, Relay does nothing.
func Relay(ctx context.Context, wrap func(served net.Conn) net.Conn) {
	if b, ok := ctx.Value(dialingKey{}).(*Bridge); ok {
		b.relay = wrap
	}
}
