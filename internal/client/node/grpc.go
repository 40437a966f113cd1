package node

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/bridge"
)

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// dialThroughBridge returns a dial function that makes a gRPC server look like one that speaks the TCP protocol. Each
// dial starts a protocol translator, the bridge, and returns an in-memory pipe to it. Closing the pipe stops it.
func (d *Dialer) dialThroughBridge(c *Conn, dial dialFunc, to string, config *tls.Config) dialFunc {
	return func(ctx context.Context, _, addr string) (net.Conn, error) {
		cfg := bridge.Config{
			Addr:         addr,
			Dial:         dial,
			TLS:          config,
			Timeout:      d.Timeout,
			PingInterval: d.HeartbeatInterval,
			PingTimeout:  d.HeartbeatTimeout,
			OwnClient:    true,
			CallBuffer:   bridge.StreamingBuffer,
			AppendBytes:  d.MaxInFlightBytes,
			IsMember:     d.members() != nil,
		}
		if d.Token != nil {
			cfg.Token = d.token
		}
		if config == nil {
			// Without TLS, allow bearer tokens only if the address that we really dial is on this machine.
			cfg.RejectTokens = secure.CheckPlainToken(to)
		}

		b, err := bridge.Dial(ctx, cfg)
		if err != nil {
			return nil, err
		}
		if !b.Since(23, 10, 0) {
			d.hasSeenOldNode.Store(true)
		}

		c.bridge = b
		client, served := b.Pipe()
		d.Workers.Go(func() { //nolint:contextcheck // it outlives the dial
			_ = b.Serve(served) // the client reads the error from its end of the pipe
		})
		return client, nil
	}
}

// MayStorePartialAppends reports whether any node that was dialed over gRPC is older than 23.10. A cluster with such a
// node can store only a part of an append when its leader fails.
func (d *Dialer) MayStorePartialAppends() bool { return d.hasSeenOldNode.Load() }

// token gets a bearer token from the user's callback. Workers.Call stops Client.Close from waiting for this goroutine
// meanwhile. Otherwise a callback that closes the client would wait for itself forever.
func (d *Dialer) token(ctx context.Context) (token string, err error) {
	d.Workers.Call(func() { token, err = d.Token(ctx) })
	return token, err
}
