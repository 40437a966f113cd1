// Package pinned makes a series of dials reach one server, although its name stands for several or moves to another.
//
// The pin travels in the context of a dial, and only [Dial] looks at it. So it passes through the functions that wrap
// Dial, while a program's own dialer still gets the name. Such a dialer may know only names, or use a tunnel.
package pinned

import (
	"context"
	"net"
	"sync/atomic"
)

// Addr is the IP address and port that the first dial of a series has reached. The zero value has none yet. It is safe
// for concurrent use.
type Addr struct{ remote atomic.Pointer[string] }

// Release makes the next dial look up the name again, and pin its result.
func (a *Addr) Release() { a.remote.Store(nil) }

type key struct{}

// With returns the context for a dial that belongs to the series of a.
func With(ctx context.Context, a *Addr) context.Context { return context.WithValue(ctx, key{}, a) }

// Dial is like a net.Dialer, but dials the address that is pinned in ctx, if there is one.
func Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var dialer net.Dialer
	pin, hasPin := ctx.Value(key{}).(*Addr)
	if !hasPin {
		return dialer.DialContext(ctx, network, addr)
	}

	for {
		remote := pin.remote.Load()
		if remote != nil {
			return dialer.DialContext(ctx, network, *remote)
		}

		c, err := dialer.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}

		isFirst := pin.remote.CompareAndSwap(nil, new(c.RemoteAddr().String()))
		if isFirst {
			return c, nil
		}
		// Another dial pinned its address first, and that may be a different server. Start over with that address.
		_ = c.Close()
	}
}
