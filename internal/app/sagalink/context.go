package sagalink

import (
	"context"
	"sync"

	"github.com/goeventstore/eventstore"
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

type replayKey struct{}

// WithReplay returns the context in which listener.Listener.ReplayFailed hands a saga an event that had this position.
func WithReplay(ctx context.Context, at eventstore.Position) context.Context {
	return context.WithValue(ctx, replayKey{}, at)
}

// ReplayOf returns the argument of WithReplay.
func ReplayOf(ctx context.Context) (at eventstore.Position, isReplay bool) {
	at, isReplay = ctx.Value(replayKey{}).(eventstore.Position)
	return at, isReplay
}
