package eventstore

import "github.com/goeventstore/eventstore/internal/client/transport"

// Transport gives access to the client's connection.
//
// It is exported for packages subscription and persistent and is not meant for applications, which use those packages
// or [Client.Call].
func (c *Client) Transport(opts ...CallOption) transport.Session {
	o, err := c.callOptions(opts)
	return transport.NewSession(c.transport, o.credentials, !o.anyNode, err)
}
