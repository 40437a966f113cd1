package main

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

const (
	maxReceiving = 8               // how many requests are received at the same time
	maxQueued    = 1000            // how many may wait for their turn
	queuedBytes  = 64 << 10        // how much a client may send of a request that waits
	longestTurn  = 2 * time.Second // after this time, a slow client does not hold up the others
)

var errQueueFull = status.Errorf(codes.ResourceExhausted, "%d requests wait to be received: send this one again later", maxQueued)

// intake lets requests take turns while they are received. The service can count the bytes of a command only when it has
// all of them. Without turns, a burst of large commands would be in memory before the first one is refused.
type intake struct {
	turns  chan struct{} // has a value for each request that is being received
	queued atomic.Int64
}

func newIntake() *intake { return &intake{turns: make(chan struct{}, maxReceiving)} }

func (in *intake) full() bool { return in.queued.Load() >= maxQueued }

// wait waits for a turn, or until ctx ends. done ends the turn, and can be called more than once.
func (in *intake) wait(ctx context.Context) (done func()) {
	in.queued.Add(1)
	defer in.queued.Add(-1)
	select {
	case <-ctx.Done():
		return func() {}
	case in.turns <- struct{}{}:
	}
	end := sync.OnceFunc(func() { <-in.turns })
	timer := time.AfterFunc(longestTurn, end)
	return func() {
		timer.Stop()
		end()
	}
}

// options make a gRPC server use the intake. Interceptors are too late for this: they get the complete request.
func (in *intake) options() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.StaticStreamWindowSize(queuedBytes), grpc.StaticConnWindowSize(16 << 20), grpc.StatsHandler(in),
		grpc.InTapHandle(func(ctx context.Context, _ *tap.Info) (context.Context, error) {
			if in.full() {
				return ctx, errQueueFull
			}
			return ctx, nil
		}),
	}
}

// turnKey is the key of the function that ends the turn of a request.
type turnKey struct{}

// TagRPC is called by gRPC in the goroutine of a request, before it receives the message.
func (in *intake) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context {
	return context.WithValue(ctx, turnKey{}, new(func()))
}

// HandleRPC begins and ends the turn of a request.
func (in *intake) HandleRPC(ctx context.Context, event stats.RPCStats) {
	done, _ := ctx.Value(turnKey{}).(*func())
	switch event := event.(type) {
	case *stats.Begin:
		if !event.IsClientStream { // the client of such a stream can stay silent
			*done = in.wait(ctx)
		}
	case *stats.InPayload, *stats.End:
		if *done != nil {
			(*done)()
		}
	}
}

// TagConn completes stats.Handler.
func (*intake) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

// HandleConn completes stats.Handler.
func (*intake) HandleConn(context.Context, stats.ConnStats) {}

// limit makes an HTTP handler use the intake for bodies that may be large.
func (in *intake) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength < 0 || r.ContentLength > queuedBytes {
			if in.full() {
				refuseHTTP(w, http.StatusTooManyRequests, "RESOURCE_EXHAUSTED", status.Convert(errQueueFull).Message())
				return
			}
			done := in.wait(r.Context())
			defer done()
			r = r.WithContext(r.Context()) // a copy, because the server needs its own body
			r.Body = turnBody{r.Body, done}
		}
		next.ServeHTTP(w, r)
	})
}

// turnBody ends the turn of a request at the end of its body.
type turnBody struct {
	io.ReadCloser
	done func()
}

// Read implements io.Reader.
func (b turnBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.done()
	}
	return n, err
}
