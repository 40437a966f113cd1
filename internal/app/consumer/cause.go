package consumer

import (
	"context"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
)

// wantsCauses says that the program has a registry that reads causes. It is global, because a listener does not know which
// registries its handler uses, and other programs should not pay an allocation for each event.
var wantsCauses atomic.Bool

// WantCauses makes HandlerContext add the event from now on.
func WantCauses() { wantsCauses.Store(true) }

// HandlerContext returns the context for a handler of e.
func HandlerContext(ctx context.Context, e eventstore.ResolvedEvent) context.Context {
	if !wantsCauses.Load() {
		return ctx
	}
	return WithCause(ctx, e)
}

type causeKey struct{}

// WithCause returns a context that says which event the program works on.
func WithCause(ctx context.Context, e eventstore.ResolvedEvent) context.Context {
	return context.WithValue(ctx, causeKey{}, e)
}

// Cause returns the event of WithCause. It returns false if there is none, or if it is the zero value.
func Cause(ctx context.Context) (eventstore.ResolvedEvent, bool) {
	e, _ := ctx.Value(causeKey{}).(eventstore.ResolvedEvent)
	return e, e.Original() != nil
}
