package erasure

import (
	"context"
	"sync"
	"sync/atomic"
)

// Ahead is one reading of the keys that later events need. It travels in the context of their concurrent calls of Find.
// Only a key that is found counts, and each other is asked for again when its event is decoded.
type Ahead struct {
	People []string // for whom Find is called; a wrapper of the program can give a store other names

	// A store may use these to answer all calls with one request.
	sync.Mutex
	Answers map[any]any // by store
}

type aheadKey struct{}

// WithAhead returns a context that carries a reading.
func WithAhead(ctx context.Context, a *Ahead) context.Context {
	return context.WithValue(ctx, aheadKey{}, a)
}

// AheadOf returns the reading that a call belongs to, or nil if an event is waiting for its result.
func AheadOf(ctx context.Context) *Ahead {
	a, _ := ctx.Value(aheadKey{}).(*Ahead)
	return a
}

var count atomic.Int64

// Record must be called after this process has erased a key, or may have, and when it finds that another process has.
// The keys that were read ahead until then are no longer used.
func Record() { count.Add(1) }

// Count returns the number of calls of Record.
func Count() int64 { return count.Load() }
