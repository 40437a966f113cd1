// Package causation carries the event that is being handled in a context, so that package typed can record it as the
// cause of the events that the handler appends.
package causation

import (
	"context"
	"sync/atomic"

	"github.com/goeventstore/eventstore"
)

// wantsCauses turns on passing each event to its handler's context, so that new events can record what caused them. It
// is one switch for the whole process, because we cannot tell which handlers need it.
var wantsCauses atomic.Bool

// Enable makes HandlerContext add the event from now on.
func Enable() { wantsCauses.Store(true) }

// HandlerContext returns the context for a handler of e.
func HandlerContext(ctx context.Context, e eventstore.ResolvedEvent) context.Context {
	if !wantsCauses.Load() {
		return ctx // no handler needs the event, so avoid allocating a context for it
	}
	return With(ctx, e)
}

type causeKey struct{}

// With returns a context that carries the event being handled.
func With(ctx context.Context, e eventstore.ResolvedEvent) context.Context {
	return context.WithValue(ctx, causeKey{}, e)
}

// Of returns the event passed to With. It returns false if there is none, or if it is the zero value.
func Of(ctx context.Context) (eventstore.ResolvedEvent, bool) {
	e, _ := ctx.Value(causeKey{}).(eventstore.ResolvedEvent)
	return e, e.Original() != nil
}
