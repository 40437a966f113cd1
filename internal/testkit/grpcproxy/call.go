package grpcproxy

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Call is a gRPC call that passes the proxy.
type Call struct {
	Method string // the service without its package, and the method: Streams/Read
	Header http.Header

	cancel                      context.CancelFunc
	rejection                   http.Header
	status                      atomic.Int64 // for the client, if the proxy has ended the call
	dropsRequests, dropsReplies atomic.Bool
	received                    atomic.Int64
	exception                   atomic.Value // a string
}

// End ends the call with an HTTP status. If the reply has begun, the proxy resets the stream instead.
func (c *Call) End(status int) {
	c.status.CompareAndSwap(0, int64(status))
	c.cancel()
}

// Refuse replies as Envoy does, with the HTTP status 200 and a gRPC status. Only a rule of OnCall may call it.
func (c *Call) Refuse(code int, message string) {
	c.rejection = http.Header{"Content-Type": {"application/grpc"}, "Grpc-Status": {strconv.Itoa(code)}, "Grpc-Message": {message}}
}

// Silence drops all further bytes of the call, like a half-open connection to the server.
func (c *Call) Silence() {
	c.dropsRequests.Store(true)
	c.DropReplies()
}

// DropReplies drops the rest of the reply. Requests still reach the server.
func (c *Call) DropReplies() { c.dropsReplies.Store(true) }

// Received returns how many request bytes the proxy has read.
func (c *Call) Received() int { return int(c.received.Load()) }

// Exception returns the trailer "exception" with which the server has ended the call, or "".
func (c *Call) Exception() string {
	exception, _ := c.exception.Load().(string)
	return exception
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	c := &Call{Method: r.URL.Path[strings.LastIndexByte(r.URL.Path, '.')+1:], Header: r.Header, cancel: cancel}
	p.mu.Lock()
	p.calls[c] = struct{}{}
	rule := p.rule
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.calls, c)
	}()
	if rule != nil {
		rule(c)
	}
	if c.rejection != nil {
		maps.Copy(w.Header(), c.rejection)
		return
	}
	idle := c.endAfter(p.limits.Idle)
	defer idle.stop()
	defer c.endAfter(p.limits.Duration).stop()
	defer context.AfterFunc(ctx, func() { _ = r.Body.Close() })()

	passed := r.Clone(ctx)
	passed.RequestURI = ""
	passed.URL.Scheme = "http"
	passed.URL.Host = p.route()
	passed.Body = requests{r.Body, c, p.limits.Body, idle}
	reply, err := p.upstream.RoundTrip(passed)
	if err == nil {
		defer func() { _ = reply.Body.Close() }()
	}
	if c.waitIfSilent(ctx); err != nil || ctx.Err() != nil {
		c.End(http.StatusBadGateway)
		w.WriteHeader(int(c.status.Load()))
		return
	}
	c.passReply(ctx, w, reply, idle)
}

func (c *Call) passReply(ctx context.Context, w http.ResponseWriter, reply *http.Response, idle limit) {
	c.exception.Store(reply.Header.Get("Exception")) // a reply without messages has its trailers there
	maps.Copy(w.Header(), reply.Header)
	w.WriteHeader(reply.StatusCode)
	buffer := make([]byte, 16<<10)
	for {
		_ = http.NewResponseController(w).Flush()
		n, err := reply.Body.Read(buffer)
		if c.waitIfSilent(ctx); ctx.Err() != nil || err != nil && err != io.EOF {
			panic(http.ErrAbortHandler)
		}
		idle.restart()
		if _, _ = w.Write(buffer[:n]); err != nil {
			break
		}
	}
	c.exception.Store(cmp.Or(c.Exception(), reply.Trailer.Get("Exception")))
	for name, values := range reply.Trailer {
		w.Header()[http.TrailerPrefix+name] = values
	}
}

func (c *Call) waitIfSilent(ctx context.Context) {
	if c.dropsReplies.Load() {
		<-ctx.Done()
	}
}

// limit ends a call after a time. The zero value never does.
type limit struct {
	timer *time.Timer
	after time.Duration
}

func (c *Call) endAfter(d time.Duration) limit {
	if d == 0 {
		return limit{}
	}
	return limit{time.AfterFunc(d, func() { c.End(http.StatusGatewayTimeout) }), d}
}

func (l limit) restart() {
	if l.timer != nil {
		l.timer.Reset(l.after)
	}
}

func (l limit) stop() {
	if l.timer != nil {
		l.timer.Stop()
	}
}

// requests is the body that the server gets.
type requests struct {
	io.ReadCloser
	call *Call
	max  int
	idle limit
}

func (r requests) Read(b []byte) (int, error) {
	for {
		n, err := r.ReadCloser.Read(b)
		if total := r.call.received.Add(int64(n)); r.max > 0 && total > int64(r.max) {
			r.call.End(http.StatusRequestEntityTooLarge)
			return 0, io.ErrUnexpectedEOF
		}
		if !r.call.dropsRequests.Load() {
			r.idle.restart()
			return n, err
		}
		if err != nil {
			return 0, err
		}
	}
}
