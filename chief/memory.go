package chief

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
)

// The service bounds its memory in two ways. When the size of some data is known, a budget counts the bytes and rejects
// requests over the limit. When the size is not known yet, a semaphore lets only a few requests receive data at a time.

const (
	defaultWaitingBytes = 32 << 20
	commandOverhead     = 8 << 10  // added to each command's size, to limit the number of small commands too
	smallBytes          = 16 << 10 // a request or subscription with at most this much entity data is exempt from limits

	// These constants limit how many operations of each kind run concurrently.
	maxArrivals = 8  // how many incoming gRPC requests can be read from the network at once
	maxReads    = 16 // how many reads from EventStore can run at once for client requests
	maxLists    = 4  // how many requests can list an entity's history at once
	maxPages    = 2  // how many gRPC subscribers can read a page of past events at once

	// After a large read, allow fewer concurrent reads for a while. Otherwise, the replies could pile up in EventStore,
	// which closes a connection that has more than 10 MiB waiting to be sent.
	largeRead       = 512 << 10
	largeReadPeriod = 10 * time.Second
	maxLargeReads   = 2
)

// memory holds the byte budgets and concurrency limits that bound a service's memory use.
type memory struct {
	commands    budget // commands that have been received but not yet answered
	states      budget // limits the bytes of entity data that requests are working on or sending over HTTP
	subscribers budget // counts the last event sent to each gRPC subscriber, which gRPC may still be buffering

	reads, largeReads, lists, pages semaphore
	lastLarge                       atomic.Pointer[time.Time] // when the last large read happened, or nil
}

func newMemory(waitingBytes int) *memory {
	others := int64(max(waitingBytes, defaultWaitingBytes))
	return &memory{
		commands:    budget{what: "waiting commands", limit: int64(waitingBytes)},
		states:      budget{what: "states of other requests", limit: others, free: smallBytes},
		subscribers: budget{what: "events for other subscribers", limit: others, free: smallBytes},
		reads:       make(semaphore, maxReads),
		largeReads:  make(semaphore, maxLargeReads),
		lists:       make(semaphore, maxLists),
		pages:       make(semaphore, maxPages),
	}
}

// recordRead takes the size of a finished read. After a large one, fewer reads may run at once for a while.
func (m *memory) recordRead(bytes int) {
	if bytes > largeRead {
		now := time.Now()
		m.lastLarge.Store(&now)
	}
}

func (m *memory) expectsLarge() bool {
	last := m.lastLarge.Load()
	return last != nil && time.Since(*last) < largeReadPeriod
}

// read runs do, which reads from EventStore, as soon as the limit on concurrent reads allows. do must return the number
// of bytes that it has read.
func (m *memory) read(ctx context.Context, do func() (bytes int, err error)) error {
	if err := m.reads.acquire(ctx); err != nil {
		return err
	}
	defer m.reads.release()

	if m.expectsLarge() {
		if err := m.largeReads.acquire(ctx); err != nil {
			return err
		}
		defer m.largeReads.release()
	}

	bytes, err := do()
	m.recordRead(bytes)
	return err
}

// budget limits the total number of bytes that concurrent requests hold in memory.
type budget struct {
	what  string // names the counted data in error messages
	limit int64
	free  int64 // requests that hold at most this many bytes are exempt from the limit
	used  atomic.Int64
}

// reservation tracks the bytes that one request has reserved from a shared budget. It is not safe for concurrent use,
// and its owner must release it.
type reservation struct {
	budget *budget
	bytes  int64
}

// add reserves more bytes. It fails only if other requests have already used up the budget, so even a request that is
// larger than the whole budget can succeed. The caller must release the bytes even after an error.
func (r *reservation) add(bytes int) error {
	b := r.budget
	r.bytes += int64(bytes)
	others := b.used.Add(int64(bytes)) - r.bytes
	if others >= b.limit && r.bytes > b.free {
		return failure(codes.ResourceExhausted, ReasonNotStored,
			fmt.Sprintf("the %s are using %d bytes, and the limit is %d: retry later", b.what, others, b.limit))
	}
	return nil
}

func (r *reservation) release() {
	r.budget.used.Add(-r.bytes)
	r.bytes = 0
}

// semaphore limits how many goroutines can do something at once. Each holder puts one element into the channel, whose
// capacity is the limit. The channel is never closed.
type semaphore chan struct{}

func (s semaphore) acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for other requests: %w", ctx.Err())
	}
}

func (s semaphore) release() { <-s }

// ServerOptions returns options for [grpc.NewServer] that bound the memory used by incoming requests. They are needed
// because gRPC receives a request in full before the service can count or reject it. With these options, the server
// receives only 8 requests at a time, and buffers 64 KiB of each of the others. This applies to every service on the
// server, except for health checks and client-streaming methods.
func (s *Service) ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.StatsHandler(arrivals{make(semaphore, maxArrivals), s.cfg.Timeout}),
		grpc.StaticStreamWindowSize(64 << 10),
		grpc.StaticConnWindowSize(16 << 20), // can be large: only the per-stream window limits buffered data
	}
}

// arrivals limits how many gRPC requests the server reads from the network at once. It is a stats.Handler because that
// is the only gRPC hook that can make a request wait before its body is read.
type arrivals struct {
	slots   semaphore
	timeout time.Duration // how long a slow request may keep its place in slots before another gets it
}

// arrival holds the function that frees one gRPC request's place in the semaphore arrivals.slots. The function is nil
// if the request never got a place. An arrival is stored in the request's context.
type arrival struct{ release func() }

func (arrivals) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	if strings.HasPrefix(info.FullMethodName, "/grpc.health.") {
		return ctx
	}
	return context.WithValue(ctx, (*arrival)(nil), new(arrival))
}

func (a arrivals) HandleRPC(ctx context.Context, event stats.RPCStats) {
	request, ok := ctx.Value((*arrival)(nil)).(*arrival)
	if !ok {
		return
	}

	switch event := event.(type) {
	case *stats.Begin:
		if !event.IsClientStream && a.slots.acquire(ctx) == nil {
			release := sync.OnceFunc(a.slots.release)
			timer := time.AfterFunc(a.timeout, release)
			request.release = func() {
				timer.Stop()
				release()
			}
		}
	case *stats.InPayload, *stats.End:
		if request.release != nil {
			request.release()
		}
	}
}

func (arrivals) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (arrivals) HandleConn(context.Context, stats.ConnStats) {}
