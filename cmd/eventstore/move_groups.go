package main

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
)

// knownAdmin returns a client for the HTTP API of the target of a copy, which tells whether its projections run. It returns
// nil if the address would be a guess.
func (r *remote) knownAdmin(ctx context.Context, std streams, c *eventstore.Client) *admin.Admin {
	if r.httpURL == "" && !c.Transport().GRPC() {
		return nil
	}
	text, opts, err := r.httpTarget(ctx, std)
	if err != nil {
		return nil
	}
	a, _ := admin.New(text, opts...)
	return a
}
