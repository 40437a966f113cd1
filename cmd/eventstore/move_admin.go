package main

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/app/private"
)

// adminIfKnown returns an HTTP client for the target of a copy, which the copy uses to check whether projections are
// running there. It returns nil if the HTTP address would have to be guessed.
func (r *remote) adminIfKnown(ctx context.Context, std stdio, c *eventstore.Client) *admin.Admin {
	if r.httpURL == "" && !private.Session(c).GRPC() {
		return nil
	}
	text, opts, err := r.httpTarget(ctx, std)
	if err != nil {
		return nil
	}
	a, _ := admin.New(text, opts...)
	return a
}
