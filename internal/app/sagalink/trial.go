package sagalink

import (
	"context"
	"sync"
)

type marksKey struct{}

// WithMarks returns a context in which a saga keeps its decisions without events in marks, and not on the server.
// Package listenertest uses it, because it must forget them whenever it empties the targets.
func WithMarks(ctx context.Context, marks *sync.Map) context.Context {
	return context.WithValue(ctx, marksKey{}, marks)
}

// MarksOf returns the argument of WithMarks, or nil.
func MarksOf(ctx context.Context) *sync.Map {
	marks, _ := ctx.Value(marksKey{}).(*sync.Map)
	return marks
}
