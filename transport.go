package eventstore

import (
	"context"

	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// Transport is for packages subscription and persistent of this module. Programs use those packages, or Call.
func (c *Client) Transport(opts ...CallOption) transport.Session {
	o, err := c.callOptions(opts)
	return transport.NewSession(c.transport, o.credentials, !o.anyNode, err)
}

// Exchange is a request with many replies.
//
// Deprecated: use package subscription or persistent.
type Exchange = transport.Exchange

// Window limits how much an Exchange holds until Recv returns it.
//
// Deprecated: use package subscription or persistent.
type Window = transport.Window

// Open sends a request and returns when its first reply has arrived.
//
// Deprecated: use package subscription or persistent. For a request with a single reply, use Call.
func (c *Client) Open(ctx context.Context, r messages.Request, w Window, opts ...CallOption) (*Exchange, error) {
	return c.Transport(opts...).Open(ctx, r, w)
}
