package consumer

import (
	"context"

	"github.com/goeventstore/eventstore"
)

// Pages lets subscriptions of the same stream, with the same filter and options, share the pages that they read. It returns the
// page that begins at from, and calls read if it does not have that. A page that does not come from this call of read must not
// have End, because the stream may have grown. The caller may change the slice of events, but not the events.
type Pages func(ctx context.Context, from eventstore.Checkpoint, read ReadPage) (eventstore.Page, error)

// ReadPage reads a page from the server. It has no more than most events.
type ReadPage func(ctx context.Context, most int) (eventstore.Page, error)

type pagesKey struct{}

// WithPages returns a context for subscription.Open, which makes the subscription get its pages from p. nil undoes that.
func WithPages(ctx context.Context, p Pages) context.Context {
	return context.WithValue(ctx, pagesKey{}, p)
}

// PagesOf returns what WithPages has put into ctx, or nil.
func PagesOf(ctx context.Context) Pages {
	p, _ := ctx.Value(pagesKey{}).(Pages)
	return p
}
