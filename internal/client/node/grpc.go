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
			IsMember:     d.members != nil,
		}
		if d.Token != nil {
			cfg.Token = d.token
		}
		if config == nil {
			cfg.RejectTokens = secure.CheckPlainToken(to) // check the address that we dial, not the advertised one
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

// token asks the application's callback for a bearer token. The callback may call Close, which waits for all our
// goroutines. To avoid that deadlock, Workers.Call tells Close not to wait for this goroutine during the callback.
func (d *Dialer) token(ctx context.Context) (token string, err error) {
	d.Workers.Call(func() { token, err = d.Token(ctx) })
	return token, err
}
