// Package workers waits for the goroutines of a client, although their callbacks may close that client.
package workers

import (
	"context"
	"log/slog"
	"sync"
)

// Group waits for goroutines like sync.WaitGroup, except for those that are inside a user callback. A callback may
// call Close, which would otherwise deadlock.
type Group struct {
	mu      sync.Mutex
	changed *sync.Cond // nil until the first Wait
	running int
	calling int // how many of the running goroutines are inside a user callback
}

// Go runs f in a goroutine.
func (g *Group) Go(f func()) {
	g.Add(1)
	go func() {
		defer g.Done()
		f()
	}()
}

// Add adds goroutines that will call Done.
func (g *Group) Add(n int) { g.change(n, 0) }

// Done records that a goroutine has exited.
func (g *Group) Done() { g.change(-1, 0) }

// Call calls a function of the user on a goroutine that was added.
func (g *Group) Call(f func()) {
	g.change(0, 1)
	defer g.change(0, -1)
	f()
}

// CallFrom calls a function of the user. It uses Call if ctx comes from Context.
func (g *Group) CallFrom(ctx context.Context, f func()) {
	// Only the group's own goroutines may use Call. Wait subtracts the goroutines that are inside Call from those that
	// are running, so counting an outside goroutine could make Wait return while a member is still working.
	if ctx.Value(workerKey{g}) == nil {
		f()
		return
	}
	g.Call(f)
}

// workerKey is the context key that marks a goroutine as a member of one Group. Each client has its own Group.
type workerKey struct{ of *Group } // a callback may pass its context to another client, where it is not a member

// Context returns a context for the goroutines of the group. It has the values of ctx, but is not canceled with it.
func (g *Group) Context(ctx context.Context) context.Context {
	return context.WithValue(context.WithoutCancel(ctx), workerKey{g}, true)
}

func (g *Group) change(running, calling int) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.running += running
	g.calling += calling
	if g.changed != nil {
		g.changed.Broadcast()
	}
}

// Wait waits until all goroutines have exited or are in Call.
func (g *Group) Wait() {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.changed == nil {
		g.changed = sync.NewCond(&g.mu)
	}
	for g.running > g.calling {
		g.changed.Wait()
	}
}

// Logger returns a logger that calls the handler of l with Call, because that handler may close the client.
func (g *Group) Logger(l *slog.Logger) *slog.Logger { return slog.New(userHandler{l.Handler(), g}) }

// userHandler runs the application's log handler through Group.Call, so that Group.Wait does not wait for the goroutine
// that is logging. Otherwise a handler that closes the client would wait for its own goroutine, and deadlock.
type userHandler struct {
	slog.Handler
	group *Group
}

func (h userHandler) Handle(ctx context.Context, r slog.Record) (err error) {
	h.group.Call(func() { err = h.Handler.Handle(ctx, r) })
	return err
}

func (h userHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return userHandler{h.Handler.WithAttrs(attrs), h.group}
}

func (h userHandler) WithGroup(name string) slog.Handler {
	return userHandler{h.Handler.WithGroup(name), h.group}
}
