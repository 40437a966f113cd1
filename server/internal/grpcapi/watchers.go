package grpcapi

import (
	"sync"

	"github.com/goeventstore/eventstore/internal/base/wake"
)

// watchers tracks the subscriptions that are waiting for new events, so that a commit can wake them.
type watchers struct {
	mu       sync.Mutex
	byStream map[string]map[chan struct{}]bool // the key "" holds the subscriptions to all streams
}

// watch returns a channel that is signaled after each commit to stream. An empty name watches all streams.
func (w *watchers) watch(stream string) (signal <-chan struct{}, stop func()) {
	c := make(chan struct{}, 1)
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.byStream == nil {
		w.byStream = make(map[string]map[chan struct{}]bool)
	}
	if w.byStream[stream] == nil {
		w.byStream[stream] = make(map[chan struct{}]bool)
	}
	w.byStream[stream][c] = true

	return c, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.byStream[stream], c)
		if len(w.byStream[stream]) == 0 {
			delete(w.byStream, stream)
		}
	}
}

// wake signals the subscriptions to the given streams, and the subscriptions to the whole log.
func (w *watchers) wake(streams []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.byStream) == 0 || len(streams) == 0 {
		return
	}

	for c := range w.byStream[""] {
		wake.Up(c)
	}
	for _, stream := range streams {
		for c := range w.byStream[stream] {
			wake.Up(c)
		}
	}
}
