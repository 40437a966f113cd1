package eventstore

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"time"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/client/paging"
	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/messages"
)

// Client reads and writes events over one connection to a server or a cluster. When the connection is lost, the client
// connects again until it succeeds, and repeats the calls in flight that are safe to repeat. All methods are safe for
// concurrent use. A program needs one client only.
//
// To follow a stream, use package subscription, listener (stores checkpoints) or persistent (shares the work).
type Client struct {
	transport *transport.Transport
	paging    *paging.Shared
	hooks     *hooks
	anyNode   bool // any node may handle calls without the option RequireLeader
}

// Phase is the state of a client's connection, without details.
type Phase int

// The phases. A new client is Connecting. Then it is Connected and Reconnecting in turn, until it is Closed. Connect
// returns the client when it is Connected.
const (
	Connecting   = Phase(transport.Connecting)
	Connected    = Phase(transport.Connected)
	Reconnecting = Phase(transport.Reconnecting)
	Closed       = Phase(transport.Closed)
)

// String returns the phase as a word, such as "connected".
func (p Phase) String() string { return transport.Phase(p).String() }

// State is the state of a client's connection.
type State struct {
	Phase Phase
	Addr  string // of the server, when Connected
	Err   error  // the last failure, when not Connected
}

// String returns the phase with the address or the error, such as "connected to 127.0.0.1:1113".
func (s State) String() string {
	return transport.State{Phase: transport.Phase(s.Phase), Addr: s.Addr, Err: s.Err}.String()
}

// Connect returns a client that is connected. It tries until ctx ends, or for 10 s if ctx has no deadline. If it fails,
// the error contains the last failure of each address.
//
// Connect returns ErrRefused at once when further attempts are useless, such as with a wrong port or certificate.
//
// Connect checks the credentials only with the option WithAuthenticate. Otherwise the first call with wrong credentials
// fails with ErrNotAuthenticated. A server that has just started may not know its users yet. In a cluster, Connect
// waits until it does. For a single node, Connect waits only with WithAuthenticate.
//
// ParseTarget documents the forms of target. An option replaces the setting of the same kind in the target.
func Connect(ctx context.Context, target string, opts ...Option) (*Client, error) {
	t, err := ParseTarget(target)
	if err != nil {
		return nil, &OpError{Op: "connect", Err: err}
	}
	c, err := connect(ctx, t, opts)
	return c, hideUnknownHost(target, err)
}

// ConnectTarget is Connect with a parsed target, whose fields the program may have changed.
func ConnectTarget(ctx context.Context, t Target, opts ...Option) (*Client, error) {
	valid, err := target.Target(t).Validate()
	if err != nil {
		return nil, &OpError{Op: "connect", Err: err}
	}
	c, err := connect(ctx, Target(valid), opts)
	return c, hideUnknownHost(valid.String(), err)
}

func connect(ctx context.Context, t Target, opts []Option) (*Client, error) {
	o, err := configure(t, opts)
	if err == nil {
		err = o.CheckLogin()
	}
	if err != nil {
		return nil, &OpError{Op: "connect", Err: err}
	}
	c := &Client{anyNode: o.Preference != cluster.Leader, hooks: &o.hooks}
	if o.RequireLeader != nil {
		c.anyNode = !*o.RequireLeader
	}
	o.FindStored = c.findStored
	begun := time.Now()
	if c.transport, err = transport.Connect(ctx, o.Config); err != nil {
		var failed *OpError
		if errors.As(err, &failed) {
			failed.Err = connectError{error: failed.Err, took: time.Since(begun)}
		}
		return nil, err
	}
	c.paging = paging.NewShared(c.transport)
	c.hooks.start(ctx)
	return c, nil
}

// State returns the present state of the connection.
func (c *Client) State() State {
	s, _ := c.transport.State()
	return newState(s)
}

func newState(s transport.State) State { return State{Phase: Phase(s.Phase), Addr: s.Addr, Err: s.Err} }

// Watch yields the present state of the connection, and then each change. It ends with ctx, or after the phase Closed.
// If the loop is slow, it misses states in between, but never the last one.
func (c *Client) Watch(ctx context.Context) iter.Seq[State] {
	return func(yield func(State) bool) {
		for {
			s, changed := c.transport.State()
			state := newState(s)
			if ctx.Err() != nil || !yield(state) || state.Phase == Closed {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}
}

// Stats are counters and measurements of a client since Connect. Over gRPC, Sent, Received and RoundTrip do not measure
// the network, but the frames that the client translates to gRPC calls inside the program.
type Stats struct {
	InFlight      int64         // operations in flight. Those that wait for a connection or a retry are included
	InFlightBytes int64         // bytes of the appends in flight
	Queued        int64         // calls that wait for WithMaxInFlight, for WithMaxInFlightBytes or for a connection
	Sent          int64         // bytes sent over all connections, without the overhead of TLS
	Received      int64         // bytes received, counted in the same way
	Reconnects    int64         // connections after the first
	LateFrames    int64         // replies that arrived after their call had ended
	RoundTrip     time.Duration // of the last heartbeat, or of the handshake before the first one. 0 when not connected
	_             struct{}
}

// Stats returns the present values.
func (c *Client) Stats() Stats {
	s := c.transport.Stats()
	return Stats{
		InFlight: s.InFlight, InFlightBytes: s.InFlightBytes, Queued: s.Queued, Sent: s.Sent, Received: s.Received,
		Reconnects: s.Reconnects, LateFrames: s.LateFrames, RoundTrip: s.RoundTrip,
	}
}

// Logger returns the logger that the client writes to: the one set with [WithLogger], or the default described there.
// Listeners, subscriptions and other packages that use the client log to it too. It is never nil.
func (c *Client) Logger() *slog.Logger { return c.transport.Logger }

// Ping sends a request that does nothing, and waits for the reply. It is queued and repeated like every other call.
// It is sent after all appends that were made before it.
func (c *Client) Ping(ctx context.Context) error {
	_, err := c.exec(ctx, "ping", messages.Raw(messages.Ping, nil), c.defaultCall())
	return err
}

// Authenticate checks whether the server accepts the credentials of the call or, without the option As or AsToken,
// those of the client. If not, the error is ErrNotAuthenticated. Authenticate has no effect on other calls, which send
// their own credentials.
func (c *Client) Authenticate(ctx context.Context, opts ...CallOption) error {
	o, err := c.callOptions(opts)
	if err == nil && o.credentials == nil && c.transport.Credentials() == nil && c.transport.Token == nil {
		err = argument("no credentials to check: use WithCredentials for the client, or As for one call")
	}
	if err != nil {
		return &OpError{Op: "authenticate", Err: err}
	}
	// The command Authenticate would set the credentials of all later requests on the connection that have none.
	_, err = c.exec(ctx, "authenticate", transport.Probe{}, o)
	return err
}

// Call sends any request of the TCP protocol and returns its reply. If another node is the leader, the client sends the
// request there. The replies NotAuthenticated and BadRequest are returned as errors. All other results are in the body
// of the reply, which the caller has to decode. Over gRPC, the client translates the request and the reply. A command
// that it cannot translate fails with errors.ErrUnsupported.
//
// After a lost connection or a timeout, the client repeats reads. It also repeats WriteEvents, because the event ids
// make that safe. It does not repeat other requests, which may have been applied: see MaybeApplied.
func (c *Client) Call(ctx context.Context, r messages.Request, opts ...CallOption) (messages.Reply, error) {
	o, err := c.callOptions(opts)
	if err != nil {
		return messages.Reply{}, &OpError{Op: "call " + r.Command().String(), Err: err}
	}
	return c.exec(ctx, "call "+r.Command().String(), r, o)
}

// exec makes a call of any request except an append. The caller may keep the body of the reply.
func (c *Client) exec(ctx context.Context, op string, r messages.Request, o callOptions) (messages.Reply, error) {
	if err := c.transport.Enter(ctx, o.nested); err != nil {
		return messages.Reply{}, &OpError{Op: op, Err: err}
	}
	defer c.transport.Leave(o.nested)
	call := c.transport.Begin(r, o.credentials)
	defer call.Recycle()
	if err := call.Do(ctx); err != nil {
		return messages.Reply{}, callError(call, op, "", err)
	}
	return call.Answer, nil
}

// Close ends the client at once. Calls fail with ErrClosed, and subscriptions end. When Close returns, all goroutines
// of the client have ended, unless a Hook, the logger, or the function of WithCredentialsFunc or WithTokenFunc is being
// called. Close can be called several times, and from such a function too.
func (c *Client) Close() error {
	c.transport.Close()
	c.hooks.stop()
	return nil
}

// Shutdown rejects new calls with ErrClosed, waits until the other calls have ended, and then closes the client. If ctx
// ends first, Shutdown closes the client at once and returns the error of ctx.
func (c *Client) Shutdown(ctx context.Context) error {
	err := c.transport.Shutdown(ctx)
	c.hooks.stop()
	return err
}
