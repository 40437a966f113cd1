package consumer

import (
	"context"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/client/paging"
)

// Pager is what eventstore.Client.Pager returns.
type Pager = paging.Pager[eventstore.Checkpoint, eventstore.Page]

type pagerKey struct{}

// WithPager returns a context for subscription.Open, which makes the subscription get its pages from p. So subscriptions with
// the same stream, filter and options can share them. p must be safe for concurrent use, and a page with End must have been
// read during the call that returns it. The subscription may change the slice of events, but not the events. nil undoes
// WithPager.
func WithPager(ctx context.Context, p Pager) context.Context {
	return context.WithValue(ctx, pagerKey{}, p)
}

// PagerOf returns what WithPager has put into ctx, or nil.
func PagerOf(ctx context.Context) Pager {
	p, _ := ctx.Value(pagerKey{}).(Pager)
	return p
}
