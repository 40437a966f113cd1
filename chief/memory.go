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

// Two things limit the memory of a service. A budget counts bytes whose number is known, and refuses more. A gate lets only
// a few requests at a time receive something whose size is not known yet.

const (
	defaultWaitingBytes = 32 << 20
	commandOverhead     = 8 << 10  // counts for each command, so that the number of small ones has a limit too
	smallBytes          = 16 << 10 // a request or a subscription can always have so many bytes of states

	mostArrivals = 8  // gRPC requests whose message is being received
	mostReads    = 16 // reads of requests from EventStore
	mostLists    = 4  // requests for a list of revisions
	mostPages    = 2  // gRPC subscriptions that read earlier events

	// EventStore closes a connection on which more than 10 MiB wait to be sent. So for largeTime after the service has read
	// more than largeRead bytes at once, it makes only mostLargeReads reads at a time.
	largeRead      = 512 << 10
	largeTime      = 10 * time.Second
	mostLargeReads = 2
)

// memory has the budgets and gates of a service.
type memory struct {
	commands    budget // from their arrival until their reply
	states      budget // with their events, while a command is handled or a reply is sent over HTTP
	subscribers budget // the last revision of each gRPC subscription

	reads, largeReads, lists, pages gate
	lastLarge                       atomic.Pointer[time.Time] // of the last large read, or nil
}

func newMemory(waitingBytes int) *memory {
	others := int64(max(waitingBytes, defaultWaitingBytes))
	return &memory{
		commands:    budget{what: "waiting commands", limit: int64(waitingBytes)},
		states:      budget{what: "states of other requests", limit: others, free: smallBytes},
		subscribers: budget{what: "events for other subscribers", limit: others, free: smallBytes},
		reads:       make(gate, mostReads),
		largeReads:  make(gate, mostLargeReads),
		lists:       make(gate, mostLists),
		pages:       make(gate, mostPages),
	}
}

// noteRead is called with the size of what was read from EventStore.
func (m *memory) noteRead(bytes int) {
	if bytes > largeRead {
		now := time.Now()
		m.lastLarge.Store(&now)
	}
}

func (m *memory) expectsLarge() bool {
	last := m.lastLarge.Load()
	return last != nil && time.Since(*last) < largeTime
}

// read calls a function that reads from EventStore, as soon as there are few enough others. do returns the size of its result.
func (m *memory) read(ctx context.Context, do func() (bytes int, err error)) error {
	if err := m.reads.enter(ctx); err != nil {
		return err
	}
	defer m.reads.leave()
	if m.expectsLarge() {
		if err := m.largeReads.enter(ctx); err != nil {
			return err
		}
		defer m.largeReads.leave()
	}
	bytes, err := do()
	m.noteRead(bytes)
	return err
}

// budget counts the bytes of claims.
type budget struct {
	what  string
	limit int64
	free  int64 // a claim of this size is never refused
	used  atomic.Int64
}

// claim is the part of a budget that one request has. It is for one goroutine, which must release it.
type claim struct {
	budget *budget
	bytes  int64
}

// add counts further bytes. It returns an error if the other claims have reached the limit. The claim's own bytes are no
// reason for an error, so that a request of any size can succeed.
func (c *claim) add(bytes int) error {
	b := c.budget
	c.bytes += int64(bytes)
	if others := b.used.Add(int64(bytes)) - c.bytes; others >= b.limit && c.bytes > b.free {
		return failure(codes.ResourceExhausted, ReasonNotStored,
			fmt.Sprintf("the %s are using %d bytes, and the limit is %d: retry later", b.what, others, b.limit))
	}
	return nil
}

func (c *claim) release() {
	c.budget.used.Add(-c.bytes)
	c.bytes = 0
}

// gate has an element for each caller between enter and leave. Its capacity is the limit. Nobody closes it.
type gate chan struct{}

func (g gate) enter(ctx context.Context) error {
	select {
	case g <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for other requests: %w", ctx.Err())
	}
}

func (g gate) leave() { <-g }

// ServerOptions returns options for [grpc.NewServer] that bound the memory used by incoming requests. They are needed
// because gRPC receives a request in full before the service can count or reject it. With these options, the server
// receives only 8 requests at a time, and buffers 64 KiB of each of the others. This applies to every service on the
// server, except for health checks and client-streaming methods.
func (s *Service) ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.StatsHandler(arrivals{make(gate, mostArrivals), s.cfg.Timeout}),
		grpc.StaticStreamWindowSize(64 << 10),
		grpc.StaticConnWindowSize(16 << 20), // gRPC keeps no bytes for this window
	}
}

// arrivals is a gate for gRPC requests. Only a stats.Handler can make a request wait before its message is received.
type arrivals struct {
	gate     gate
	patience time.Duration // after this time, a client that does not send its message holds up no others
}

// arrival is the value of a request's context, and its key. leave is nil if the request has not entered the gate.
type arrival struct{ leave func() }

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
		if !event.IsClientStream && a.gate.enter(ctx) == nil {
			leave := sync.OnceFunc(a.gate.leave)
			late := time.AfterFunc(a.patience, leave)
			request.leave = func() { late.Stop(); leave() }
		}
	case *stats.InPayload, *stats.End:
		if request.leave != nil {
			request.leave()
		}
	}
}

func (arrivals) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (arrivals) HandleConn(context.Context, stats.ConnStats) {}
