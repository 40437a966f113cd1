package grpcapi

import (
	"sync"

	"github.com/goeventstore/eventstore/server/internal/core"
)

// watchers has the calls that wait for new events.
type watchers struct {
	mu       sync.Mutex
	byStream map[string]map[chan struct{}]bool // "" stands for the whole log
}

// watch returns a channel that has a signal after each commit with events of a stream, or of any stream for "".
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
		if delete(w.byStream[stream], c); len(w.byStream[stream]) == 0 {
			delete(w.byStream, stream)
		}
	}
}

// wake signals the watchers of these streams.
func (w *watchers) wake(streams []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.byStream) == 0 || len(streams) == 0 {
		return
	}
	for c := range w.byStream[""] {
		core.Signal(c)
	}
	for _, stream := range streams {
		for c := range w.byStream[stream] {
			core.Signal(c)
		}
	}
}
