// Package sharedpages lets several subscriptions catch up from the same pages. The source of the pages travels in a
// context, so that it passes through a listener without becoming part of the public configuration.
package sharedpages

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/paging"
)

// Pager is what eventstore.Client.Pager returns.
type Pager = paging.Pager[eventstore.Checkpoint, eventstore.Page]

type pagerKey struct{}

// With returns a context for subscription.Open, which makes the subscription get its pages from p. So subscriptions with
// the same stream, filter and options can share them. p must be safe for concurrent use, and a page with End must have been
// read during the call that returns it. The subscription may change the slice of events, but not the events. nil undoes
// With.
func With(ctx context.Context, p Pager) context.Context {
	return context.WithValue(ctx, pagerKey{}, p)
}

// Of returns what With has put into ctx, or nil.
func Of(ctx context.Context) Pager {
	p, _ := ctx.Value(pagerKey{}).(Pager)
	return p
}
