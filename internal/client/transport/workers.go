package transport

import (
	"context"
	"sync"
)

// Workers waits for goroutines like sync.WaitGroup, except for those that are inside a user callback. A callback may
// call Close, which would otherwise deadlock.
type Workers struct {
	mu      sync.Mutex
	changed *sync.Cond // nil until the first Wait
	running int
	calling int // of running: those that are in Call
}

// Go runs f in a goroutine.
func (w *Workers) Go(f func()) {
	w.Add(1)
	go func() {
		defer w.Done()
		f()
	}()
}

// Add adds goroutines that will call Done.
func (w *Workers) Add(n int) { w.change(n, 0) }

// Done says that a goroutine has ended.
func (w *Workers) Done() { w.change(-1, 0) }

// Call calls a function of the user on a goroutine that was added.
func (w *Workers) Call(f func()) {
	w.change(0, 1)
	defer w.change(0, -1)
	f()
}

// CallFrom calls a function of the user. It uses Call if ctx is that of a goroutine that was added, see withWorker.
func (w *Workers) CallFrom(ctx context.Context, f func()) {
	if ctx.Value(workerKey{w}) == nil {
		f()
		return
	}
	w.Call(f)
}

// workerKey marks the contexts of goroutines that Workers waits for. A callback may pass such a context to another client.
type workerKey struct{ of *Workers }

// withWorker returns a context for such goroutines. It has the values of ctx, and does not end with it.
func (w *Workers) withWorker(ctx context.Context) context.Context {
	return context.WithValue(context.WithoutCancel(ctx), workerKey{w}, true)
}

func (w *Workers) change(running, calling int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running += running
	w.calling += calling
	if w.changed != nil {
		w.changed.Broadcast()
	}
}

// Wait waits until all goroutines have ended or are in Call.
func (w *Workers) Wait() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changed == nil {
		w.changed = sync.NewCond(&w.mu)
	}
	for w.running > w.calling {
		w.changed.Wait()
	}
}
