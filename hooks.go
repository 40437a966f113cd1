package eventstore

import (
	"context"
	"slices"
	"time"

	"github.com/goeventstore/eventstore/internal/base/workers"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// Hook is a value that implements at least one of [TraceCall], [OnDial], [OnConnect], [OnDisconnect], [OnCallStart],
// [OnCallEnd], [OnHeartbeat], [OnRetry] and [OnLateFrame]. Install it with [WithHooks]. Its methods must be safe for
// concurrent use.
//
// TraceCall, OnCallStart and OnCallEnd run on the goroutine that makes the call, and OnDial, OnConnect and OnDisconnect
// on the goroutines that maintain the connection, so a slow method can delay the call or the connection. The other
// hooks run on a separate goroutine with a queue of 1,024 notifications, and further notifications are dropped while
// that queue is full.
//
// A hook may call [Client.Close], which then does not wait for the goroutine that runs the hook.
type Hook any

// The interfaces that a Hook can implement.
type (
	// TraceCall follows each call from start to end, for tracing. TraceCallStart receives the caller's context, which
	// may carry the parent span. It must return a context derived from that one, which is used for the rest of the call
	// and passed to TraceCallEnd. One operation may make several calls. For AppendAsync, TraceCallEnd is called when
	// Wait returns the result.
	TraceCall interface {
		// TraceCallStart is called when a call starts, before OnCallStart. If it returns nil, the call keeps ctx.
		TraceCallStart(ctx context.Context, info CallStartInfo) context.Context
		// TraceCallEnd is called when the call has ended, after OnCallEnd. Multiple hooks are called in the reverse
		// order of their TraceCallStart.
		TraceCallEnd(ctx context.Context, info CallEndInfo)
	}
	// OnDial is called after each connection attempt, which includes the TLS and protocol handshakes.
	OnDial interface{ OnDial(info DialInfo) }
	// OnConnect is called when the client starts using a new connection.
	OnConnect interface{ OnConnect(info ConnectInfo) }
	// OnDisconnect is called when a connection ends for any reason other than the client being closed. After a lost
	// connection, the client reconnects only when it has returned, so it must not wait for a call of that client. In a
	// move to another node, such as a new leader, it follows the OnConnect of the new connection.
	OnDisconnect interface{ OnDisconnect(info DisconnectInfo) }
	// OnCallStart is called when a call is in flight. One operation may make several calls.
	OnCallStart interface{ OnCallStart(info CallStartInfo) }
	// OnCallEnd is called when a call has ended. For AppendAsync, that is when Wait returns the result.
	OnCallEnd interface{ OnCallEnd(info CallEndInfo) }
	// OnHeartbeat is called when the server has replied to a heartbeat of the client, which happens only over TCP.
	OnHeartbeat interface{ OnHeartbeat(info HeartbeatInfo) }
	// OnRetry is called when a call is resent after a timeout, a lost connection or a server's refusal to handle it,
	// but not when it is resent with new credentials. It is not called for a subscription, nor for a delete or an
	// AppendStreams that is resent after a lost reply. It runs asynchronously, so the call may have ended by then.
	OnRetry interface{ OnRetry(info RetryInfo) }
	// OnLateFrame is called when a reply arrives after its call has ended.
	OnLateFrame interface{ OnLateFrame(info LateFrameInfo) }
)

// DialInfo describes a connection attempt.
type DialInfo struct {
	Addr string
	TLS  bool
	Took time.Duration
	Err  error // nil if the attempt succeeded
	_    struct{}
}

// ConnectInfo describes a new connection.
type ConnectInfo struct {
	Addr string
	_    struct{}
}

// DisconnectInfo describes a connection that has ended.
type DisconnectInfo struct {
	Addr string
	Err  error // why it ended
	_    struct{}
}

// CallStartInfo describes a call that is starting.
type CallStartInfo struct {
	Command messages.Command
	Stream  string // "" if the request is not for a stream
	_       struct{}
}

// CallEndInfo describes a call that has ended.
type CallEndInfo struct {
	Command  messages.Command
	Stream   string // as in CallStartInfo
	Addr     string // the server of the last attempt
	Attempts int
	Sent     int // bytes of the request, counted once. For an append, only data, metadata and types count
	Received int // bytes of the reply
	Took     time.Duration
	// Err is not an OpError. It is nil if the server has sent a result, even one such as a wrong expected version. The
	// replies NotAuthenticated and BadRequest are errors.
	Err error
	_   struct{}
}

// HeartbeatInfo describes a heartbeat and its reply.
type HeartbeatInfo struct {
	Addr      string
	RoundTrip time.Duration
	_         struct{}
}

// RetryInfo describes a call that is being retried.
type RetryInfo struct {
	Command messages.Command
	Attempt int           // how many attempts have failed
	After   time.Duration // the delay before the next attempt
	Err     error         // the error of the last attempt
	_       struct{}
}

// LateFrameInfo describes a reply that arrived after its call had ended.
type LateFrameInfo struct {
	Addr    string
	Command messages.Command
	Bytes   int
	_       struct{}
}

// WithHooks adds hooks that observe the client's calls and connections. [Connect] rejects a value that implements none
// of the interfaces listed at [Hook].
func WithHooks(hooks ...Hook) Option {
	hooks = slices.Clone(hooks)
	return option(func(o *options) { o.hooks.all = append(o.hooks.all, hooks...) })
}

type hooks struct {
	all []Hook

	// The goroutines that notice heartbeats, retries and late frames must not block. So they send a notification to
	// this channel, and a separate goroutine calls the hooks.
	queued  chan func()        // nil if no hook needs these notifications
	cancel  context.CancelFunc // stops the goroutine that calls the hooks
	workers workers.Group      // waits for the goroutine that calls the hooks
}

// maxQueuedInfos is how many notifications can wait for slow hooks before further notifications are dropped.
const maxQueuedInfos = 1024

// check returns an error for the last value that implements no hook interface.
func (h *hooks) check() error {
	for _, hook := range slices.Backward(h.all) {
		switch hook.(type) {
		case TraceCall, OnDial, OnConnect, OnDisconnect, OnCallStart, OnCallEnd, OnHeartbeat, OnRetry, OnLateFrame:
		default:
			return argument("WithHooks: %T implements none of the hook interfaces", hook)
		}
	}
	return nil
}

// has reports whether any hook implements H.
func (h *hooks) has[H any]() bool {
	return slices.ContainsFunc(h.all, func(hook Hook) bool {
		_, ok := hook.(H)
		return ok
	})
}

// observer returns the callbacks through which the transport invokes the hooks. Those that run often, such as for every
// call or heartbeat, are nil if no hook needs them, so that they cost nothing.
func (h *hooks) observer(tls bool) transport.Observer {
	var o transport.Observer
	o.Dialed = func(addr string, took time.Duration, err error) {
		h.notify(OnDial.OnDial, DialInfo{Addr: addr, TLS: tls, Took: took, Err: err})
	}
	o.Connected = func(addr string) { h.notify(OnConnect.OnConnect, ConnectInfo{Addr: addr}) }
	o.Disconnected = func(addr string, err error) {
		h.notify(OnDisconnect.OnDisconnect, DisconnectInfo{Addr: addr, Err: err})
	}

	if h.has[TraceCall]() || h.has[OnCallStart]() || h.has[OnCallEnd]() {
		o.CallStarted = h.callStarted
		o.CallEnded = h.callEnded
	}
	if h.has[OnHeartbeat]() {
		o.Heartbeat = func(addr string, roundTrip time.Duration) {
			h.queue(OnHeartbeat.OnHeartbeat, HeartbeatInfo{Addr: addr, RoundTrip: roundTrip})
		}
	}
	if h.has[OnRetry]() {
		o.Retried = func(command messages.Command, attempts int, after time.Duration, err error) {
			h.queue(OnRetry.OnRetry, RetryInfo{Command: command, Attempt: attempts, After: after, Err: err})
		}
	}
	if h.has[OnLateFrame]() {
		o.Late = func(addr string, command messages.Command, size int) {
			h.queue(OnLateFrame.OnLateFrame, LateFrameInfo{Addr: addr, Command: command, Bytes: size})
		}
	}

	if o.Heartbeat != nil || o.Retried != nil || o.Late != nil {
		h.queued = make(chan func(), maxQueuedInfos)
	}
	return o
}

func streamOf(r messages.Request) string {
	if page, ok := r.(*tcpext.PageRequest); ok {
		r = page.Request
	}
	return messages.StreamOf(r)
}

func (h *hooks) callStarted(ctx context.Context, r messages.Request) context.Context {
	info := CallStartInfo{Command: r.Command(), Stream: streamOf(r)}
	for _, hook := range h.all {
		if tracer, ok := hook.(TraceCall); ok {
			if traced := tracer.TraceCallStart(ctx, info); traced != nil {
				ctx = traced //nolint:fatcontext // each tracer adds to the context of the one before
			}
		}
	}
	h.notify(OnCallStart.OnCallStart, info)
	return ctx
}

func (h *hooks) callEnded(ctx context.Context, r messages.Request, end transport.CallEnd) {
	info := CallEndInfo{
		Command:  r.Command(),
		Stream:   streamOf(r),
		Addr:     end.Addr,
		Attempts: end.Attempts,
		Sent:     end.Sent,
		Received: end.Received,
		Took:     end.Took,
		Err:      end.Err,
	}
	h.notify(OnCallEnd.OnCallEnd, info)
	for _, hook := range slices.Backward(h.all) {
		if tracer, ok := hook.(TraceCall); ok {
			tracer.TraceCallEnd(ctx, info)
		}
	}
}

// notify calls a method of each hook that implements H.
func (h *hooks) notify[H, I any](method func(H, I), info I) {
	for _, hook := range h.all {
		if hook, ok := hook.(H); ok {
			method(hook, info)
		}
	}
}

// queue leaves a call of notify to the goroutine that calls the hooks, or drops it if the queue is full.
func (h *hooks) queue[H, I any](method func(H, I), info I) {
	select {
	case h.queued <- func() { h.notify(method, info) }:
	default:
	}
}

// start launches the goroutine that delivers queued notifications, if any hook needs it. It runs until stop is called.
func (h *hooks) start(ctx context.Context) {
	if h.queued == nil {
		return
	}

	ctx, h.cancel = context.WithCancel(context.WithoutCancel(ctx)) // the hooks must keep running after Connect returns
	h.workers.Go(func() {
		for {
			select {
			case notification := <-h.queued:
				h.workers.Call(notification)
			case <-ctx.Done():
				return
			}
		}
	})
}

func (h *hooks) stop() {
	if h.cancel != nil {
		h.cancel()
		h.workers.Wait()
	}
}
