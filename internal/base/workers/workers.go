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

// CallFrom calls a function of the user. It uses Call if ctx comes from Context or Mark.
func (g *Group) CallFrom(ctx context.Context, f func()) {
	// On a goroutine outside the group, just call f. Call tells Wait that there is one goroutine fewer to wait for, so
	// using it here could make Wait return too early.
	if ctx.Value(workerKey{g}) == nil {
		f()
		return
	}
	g.Call(f)
}

// workerKey is the context key that marks a goroutine as belonging to a Group. The key includes the group, so that a
// context passed on to another client does not count as belonging to that client's group too.
type workerKey struct{ of *Group }

// Context returns a context for the goroutines of the group. It has the values of ctx, but is not canceled with it.
func (g *Group) Context(ctx context.Context) context.Context {
	return g.Mark(context.WithoutCancel(ctx))
}

// Mark returns ctx as the context of a goroutine of the group.
func (g *Group) Mark(ctx context.Context) context.Context {
	return context.WithValue(ctx, workerKey{g}, true)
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

// userHandler wraps the application's log handler so that it can safely close the client. Closing waits for the
// client's goroutines, so it would deadlock unless we exempt the one that is logging.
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
