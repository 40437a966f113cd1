package erasure

import "context"

type stopKey struct{}

// StoppingAtOnce returns a context whose cancellation also ends the key lookup for the event in hand. It is for readers
// that give their caller no checkpoint, which could have passed that event.
func StoppingAtOnce(ctx context.Context) context.Context {
	return context.WithValue(ctx, stopKey{}, true)
}

// StopsAtOnce reports whether ctx comes from StoppingAtOnce.
func StopsAtOnce(ctx context.Context) bool { return ctx.Value(stopKey{}) != nil }
