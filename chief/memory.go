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
	smallBytes          = 16 << 10 // a request or subscription may always hold this many bytes of states

	// These constants limit how many operations of each kind run concurrently.
	maxArrivals = 8  // gRPC requests whose message is being received
	maxReads    = 16 // reads from EventStore on behalf of requests
	maxLists    = 4  // requests that list an entity's revisions
	maxPages    = 2  // gRPC subscriptions that are reading past events to catch up

	// EventStore closes a connection that has more than 10 MiB waiting to be sent. To stay below that, a read of more
	// than largeRead bytes lowers the number of concurrent reads to maxLargeReads, for the duration largeReadPeriod.
	largeRead       = 512 << 10
	largeReadPeriod = 10 * time.Second
	maxLargeReads   = 2
)

// memory holds the byte budgets and concurrency limits that bound a service's memory use.
type memory struct {
	commands    budget // commands that have been received but not yet answered
	states      budget // states and events that a request is working on or sending over HTTP
	subscribers budget // the revision that each gRPC subscription sent last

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

// recordRead remembers the time of a read from EventStore if it was large, so that the following reads are throttled.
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
	free  int64 // a request may hold this many bytes even when the limit is reached
	used  atomic.Int64
}

// reservation tracks the bytes that one request has reserved from a shared budget. It is not safe for concurrent use,
// and its owner must release it.
type reservation struct {
	budget *budget
	bytes  int64
}

// add reserves more bytes, and returns an error if other requests have already used up the budget. The caller's own
// bytes are not compared with the limit, so a request of any size can succeed. The bytes stay reserved after an error.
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
		grpc.StaticConnWindowSize(16 << 20), // gRPC buffers no data for this window, so it can be large
	}
}

// arrivals limits how many gRPC requests can receive their message at the same time. It is a stats.Handler because no
// other hook can delay a request before its message is received.
type arrivals struct {
	slots   semaphore
	timeout time.Duration // frees the slot of a client that is slow to send its message, so that others can proceed
}

// arrival is stored in a gRPC request's context, under a nil *arrival as the key. Its function frees the request's
// semaphore slot, and is nil if the request never got a slot.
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
