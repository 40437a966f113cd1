package eventstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/cenkalti/backoff/v4"

	"github.com/goeventstore/eventstore/cluster"
	"github.com/goeventstore/eventstore/internal/base/secure"
	"github.com/goeventstore/eventstore/internal/client/target"
	"github.com/goeventstore/eventstore/internal/client/transport"
	"github.com/goeventstore/eventstore/internal/protocol/tcpext"
	"github.com/goeventstore/eventstore/messages"
)

// Option configures a client. Connect checks all options together.
type Option interface{ apply(*options) }

type options struct {
	target.Options
	hooks hooks
}

type option func(*options)

func (o option) apply(to *options) { o(to) }

// WithCredentials sets the login and password for the requests of the client. They replace those of the target. The
// option As replaces them for one call. Without any credentials, requests are anonymous.
func WithCredentials(user, password string) Option {
	return option(func(o *options) { o.User, o.Password = user, password })
}

// WithCredentialsFunc sets a function that returns the login and password. The client calls it before each connection,
// and when the server rejects the credentials of a call. If the function then returns new credentials, the client
// repeats the rejected call with them. If the server rejects these too, the call fails. Two empty strings make requests
// anonymous. If the function returns an error, the call or the attempt to connect fails. Several goroutines may call the
// function at the same time. It replaces WithCredentials and the credentials of the target.
//
// A panic in the function does not end the program. It becomes a *PanicError: a call whose credentials were rejected
// fails at once with it and with ErrNotAuthenticated. An attempt to connect fails with it, as with a returned error, and
// the client tries again. Connect and the calls that wait for a connection report it when their time is over.
func WithCredentialsFunc(f func(ctx context.Context) (user, password string, err error)) Option {
	return option(func(o *options) {
		o.Supply = func(ctx context.Context) (user, password string, err error) {
			if f == nil {
				return "", "", errors.New("WithCredentialsFunc: the function is nil")
			}
			defer func() {
				if v := recover(); v != nil {
					err = transport.SupplyPanic{Err: &PanicError{Value: v, Stack: debug.Stack()}}
				}
			}()
			return f(ctx)
		}
	})
}

// WithTokenFunc sets a function that returns a bearer token, such as one of OAuth. The token replaces WithCredentials,
// WithCredentialsFunc and the credentials of the target. The options As and AsToken replace it for one call. The client
// calls the function for each request to the server, also from several goroutines at the same time. So the function
// should keep a token until it expires. If the function returns an error or panics, the request fails. Over gRPC,
// appends share a request for up to 5 s.
//
// Tokens work only with gRPC and with package admin. Without TLS they are sent only to a loopback address.
func WithTokenFunc(f func(ctx context.Context) (token string, err error)) Option {
	return option(func(o *options) {
		o.Token = func(ctx context.Context) (token string, err error) {
			if f == nil {
				return "", errors.New("WithTokenFunc: the function is nil")
			}
			defer func() {
				if v := recover(); v != nil {
					err = &PanicError{Value: v, Stack: debug.Stack()}
				}
			}()
			if token, err = f(ctx); err != nil {
				return "", fmt.Errorf("WithTokenFunc: %w", err)
			}
			if token, err = secure.Token(token); err != nil {
				return "", fmt.Errorf("WithTokenFunc: %w", err)
			}
			return token, nil
		}
	})
}

// WithAuthenticate makes Connect check the credentials. If they are wrong, Connect fails with ErrNotAuthenticated. A
// server that has just started does not know its users yet, so Connect fails only after the server has rejected the
// credentials for 3 s. Default: the first call with wrong credentials fails.
func WithAuthenticate() Option { return option(func(o *options) { o.Authenticate = true }) }

// WithoutAuthenticate turns off the key authenticate=true of a target.
func WithoutAuthenticate() Option { return option(func(o *options) { o.Authenticate = false }) }

// WithTLS makes the client use TLS for its connection and HTTPS for gossip. The client never falls back to an
// unencrypted connection. The server name defaults to the host of the address, and the lowest version to TLS 1.2.
// WithTLS replaces the TLS keys of the target, but not gossip=http. Default: TLS over gRPC and no TLS over TCP, unless
// the target says otherwise.
func WithTLS(c *tls.Config) Option {
	return option(func(o *options) { o.TLS = c })
}

// WithName sets the name of the connection, which the server shows in its statistics. Default: the name of the program.
func WithName(name string) Option { return option(func(o *options) { o.Name = name }) }

// WithLogger sets the logger of the client, and of the listeners, workers and subscriptions that use the client. It gets
// all records, also those below the level Warn. For no log, pass slog.New(slog.DiscardHandler). The client never logs data
// or passwords. Default: warnings and errors go to slog.Default(), at most 10 a minute with the same message.
func WithLogger(l *slog.Logger) Option { return option(func(o *options) { o.Logger = l }) }

// WithTimeout sets how long one attempt of a call may wait for its reply, and how long each step of connecting may
// take. After the timeout the client repeats the call, or returns ErrTimeout if that is not safe. To limit all attempts
// of a call together, use its context. Default: 7 s.
func WithTimeout(d time.Duration) Option { return option(func(o *options) { o.Timeout = d }) }

// WithHeartbeat sets the interval and the timeout of heartbeats. When the client has received nothing for the interval,
// it sends a heartbeat. When the server does not reply within the timeout, the client opens a new connection. The sum
// of both is also how often the client checks that its node still leads the cluster, if it prefers the leader. Default:
// 2 s and 1.5 s over TCP, and 10 s and 10 s over gRPC, as in the official clients. The check of the leader runs every
// 3.5 s with both.
func WithHeartbeat(interval, timeout time.Duration) Option {
	return option(func(o *options) {
		o.HeartbeatInterval, o.HeartbeatTimeout, o.LeaderCheckInterval = interval, timeout, interval+timeout
	})
}

// WithMaxAttempts limits how often the client sends the request of a call. Default: 0, which means no limit except the
// context of the call.
func WithMaxAttempts(n int) Option { return option(func(o *options) { o.MaxAttempts = n }) }

// WithBackoff sets the pauses between attempts to connect, and before a call is repeated because the server was not
// ready. The client calls f for each new sequence of pauses. When a sequence ends with backoff.Stop, the call fails.
// Connecting continues with a new sequence. Default: 100 ms, doubling to 5 s, with a jitter of 50 %.
func WithBackoff(f func() backoff.BackOff) Option { return option(func(o *options) { o.Backoff = f }) }

// WithMaxInFlight limits how many calls are in flight at the same time. Further calls wait until others end, or until
// their context ends. Default: 5,000.
func WithMaxInFlight(n int) Option { return option(func(o *options) { o.MaxInFlight = n }) }

// WithMaxInFlightBytes limits the bytes of the appends that are in flight at the same time: data, metadata and types.
// Further appends wait until others end, or until their context ends. Reads do not wait for them. An append that is
// larger than the limit is sent when no other append is in flight. Default: 64 MiB.
func WithMaxInFlightBytes(n int) Option { return option(func(o *options) { o.MaxInFlightBytes = n }) }

// WithBatches sets whether pending appends to one stream may share a request, which makes them several times faster.
// A cluster before 23.10 can keep only the first part of a request when its leader fails. docs/reference/appends.md says when
// to use this option. Default: yes with a single node, and with a cluster whose gossip reports 23.10 or later.
func WithBatches(yes bool) Option { return option(func(o *options) { o.Batches = &yes }) }

// WithQueue limits how many calls may wait because of WithMaxInFlight or WithMaxInFlightBytes, or for a connection.
// Further calls fail with ErrQueueFull. A call that was already sent, and waits for its next attempt, does not fail for
// this reason. Default: no limit.
func WithQueue(n int) Option { return option(func(o *options) { o.MaxWaiting = n }) }

// WithFailFast makes calls return ErrDisconnected when the client has no connection, or loses it during the call.
// Subscriptions still wait for the next connection. Default: calls wait for it until their context ends.
func WithFailFast() Option { return option(func(o *options) { o.FailFast = true }) }

// WithoutFailFast turns off the key failFast=true of a target.
func WithoutFailFast() Option { return option(func(o *options) { o.FailFast = false }) }

// WithReadOnly makes all calls that may change something on the server fail with ErrReadOnly. They are not sent. Reads
// and subscriptions work, and so does acknowledging the messages of a persistent subscription. To learn the last number
// of a deleted stream over gRPC, the client may send an append without events, which the server always refuses.
func WithReadOnly() Option { return option(func(o *options) { o.ReadOnly = true }) }

// WithoutReadOnly turns off the key readOnly=true of a target.
func WithoutReadOnly() Option { return option(func(o *options) { o.ReadOnly = false }) }

// WithResolver sets the resolver that returns the address of a node before each attempt to connect. The client then
// ignores the address in the target, and uses its other settings. If the resolver also has the methods Leader and
// Failed of *cluster.Gossip, the client treats the target as a cluster. It calls Leader when its node is not the
// leader, and Failed when a connection fails. Default: a resolver for the target.
func WithResolver(r cluster.Resolver) Option {
	return option(func(o *options) {
		o.Resolver = r
		if r == nil {
			o.Resolver = noResolver{}
		}
	})
}

// noResolver is the value for WithResolver(nil), which check rejects.
type noResolver struct{ cluster.Resolver }

// WithPreference sets which kind of node in a cluster the client connects to. If the cluster has none of that kind, the
// client takes another. With cluster.Leader, the default, only the leader handles calls. With any other preference the
// connected node handles them. WithRequireLeader and RequireLeader change this.
func WithPreference(p cluster.Preference) Option {
	return option(func(o *options) { o.Preference = p })
}

// WithAddressTranslation sets a function that translates the addresses of cluster nodes. Use it when the nodes
// advertise addresses, host:port, that the client cannot reach, as behind NAT or in containers. The client calls it for
// addresses from gossip, and for the address of the leader that a node reports. It does not translate the addresses in
// the target. If the function returns an error, the client does not connect to that address. Use this to keep the
// credentials away from unknown hosts.
//
// The certificate of a node must be valid for the advertised host. Errors and State contain the advertised address.
// Several goroutines may call the function at the same time. Default: the advertised addresses are used.
func WithAddressTranslation(f func(advertised string) (addr string, err error)) Option {
	return option(func(o *options) {
		o.Translate = f
		if f == nil {
			o.Translate = func(string) (string, error) { return "", errors.New("WithAddressTranslation: the function is nil") }
		}
	})
}

// WithLookup sets the functions that resolve the name in discover:// and kurrentdb+discover://: host returns its
// addresses, and srv its SRV records. If srv is nil, the client does not look for SRV records. The names of nodes are
// resolved by the dialer. Default: net.DefaultResolver.
func WithLookup(
	host func(ctx context.Context, host string) (addrs []string, err error),
	srv func(ctx context.Context, name string) ([]*net.SRV, error),
) Option {
	return option(func(o *options) {
		o.Lookup, o.LookupSRV = host, srv
		if host == nil {
			o.Lookup = func(context.Context, string) ([]string, error) {
				return nil, errors.New("WithLookup: the function host is nil")
			}
		}
	})
}

// WithRequireLeader sets the default for calls without the option RequireLeader. Without WithRequireLeader, it is true
// if the client prefers the leader.
func WithRequireLeader(yes bool) Option { return option(func(o *options) { o.RequireLeader = &yes }) }

// WithDialer sets the function that opens network connections, also those for gossip. Use it for a proxy, or for a
// network in memory. Default: a net.Dialer.
func WithDialer(dial func(ctx context.Context, network, addr string) (net.Conn, error)) Option {
	return option(func(o *options) { o.Dial = dial })
}

func defaultOptions() *options {
	o := new(options)
	o.Config = transport.Config{
		Name:             filepath.Base(os.Args[0]),
		Timeout:          7 * time.Second,
		Backoff:          func() backoff.BackOff { return target.Doubling(100 * time.Millisecond) },
		MaxInFlight:      5000,
		MaxInFlightBytes: 64 << 20,
		MaxWaiting:       -1,
		GossipTimeout:    time.Second,
		Logger:           transport.DefaultLogger(),
		Workers:          new(transport.Workers),
	}
	return o
}

// completeHeartbeat sets the times of the heartbeat that the target has left out. The leader check takes the defaults of
// TCP with both protocols, because a late reply to it does not end the connection.
func (o *options) completeHeartbeat() {
	interval, timeout := 2*time.Second, 1500*time.Millisecond
	o.LeaderCheckInterval = cmp.Or(o.HeartbeatInterval, interval) + cmp.Or(o.HeartbeatTimeout, timeout)
	if o.GRPC {
		interval, timeout = target.KeepAlive, target.KeepAlive
	}
	o.HeartbeatInterval, o.HeartbeatTimeout = cmp.Or(o.HeartbeatInterval, interval), cmp.Or(o.HeartbeatTimeout, timeout)
}

// configure returns the options of a client: the defaults, then the settings of the target, then opts.
func configure(t Target, opts []Option) (*options, error) {
	parsed := target.Target(t)
	o := defaultOptions()
	o.Target, o.Addr = parsed.String(), t.Addr
	parsed.Apply(&o.Options)
	o.completeHeartbeat()
	for _, option := range opts {
		if option == nil {
			return nil, argument("an option is nil")
		}
		option.apply(o)
	}
	if err := o.check(); err != nil {
		return nil, err
	}
	if o.Token != nil {
		o.User, o.Password, o.Supply = "", "", nil
	}
	o.Logger = o.Workers.Logger(o.Logger)
	o.TargetTLS.Logger = o.Logger
	var err error
	if o.TLS == nil && o.TargetTLS.On {
		o.TLS, err = o.TargetTLS.Config()
		o.LoadTLS = o.TargetTLS.Loader(o.TLS)
	}
	if err == nil && o.Resolver == nil {
		o.Resolver, err = parsed.NewResolver(&o.Options)
	}
	if err != nil {
		return nil, err
	}
	o.Observer = o.hooks.observer(o.TLS != nil)
	o.Errors = errorTypes
	return o, nil
}

func (o *options) check() error {
	switch {
	case o.Timeout <= 0:
		return argument("WithTimeout must be more than 0, got %v", o.Timeout)
	case o.HeartbeatInterval <= 0 || o.HeartbeatTimeout <= 0:
		return argument("WithHeartbeat must have an interval and a timeout of more than 0, got %v and %v", o.HeartbeatInterval, o.HeartbeatTimeout)
	case o.MaxAttempts < 0:
		return argument("WithMaxAttempts must not be negative, got %d", o.MaxAttempts)
	case o.MaxInFlight < 1:
		return argument("WithMaxInFlight must be at least 1, got %d", o.MaxInFlight)
	case o.MaxInFlightBytes < 1:
		return argument("WithMaxInFlightBytes must be at least 1, got %d", o.MaxInFlightBytes)
	case o.MaxWaiting < -1:
		return argument("WithQueue must not be negative, got %d", o.MaxWaiting)
	case o.Preference < cluster.Leader || o.Preference > cluster.Random:
		return argument("WithPreference: unknown preference %d", o.Preference)
	case o.Resolver == noResolver{}:
		return argument("WithResolver: the resolver is nil")
	case o.Authenticate && o.Supply == nil && o.Token == nil && o.User == "" && o.Password == "":
		return argument("WithAuthenticate needs credentials: use WithCredentials, or write them into the target")
	case o.hooks.err != nil:
		return o.hooks.err
	case o.Backoff == nil:
		return argument("WithBackoff: the function is nil")
	case o.Logger == nil:
		return argument("WithLogger: the logger is nil; for no log, pass slog.New(slog.DiscardHandler)")
	case o.Dial == nil:
		o.Dial = (&net.Dialer{}).DialContext
	}
	return nil
}

// CallOption configures one call. A CallOption is also a ReadOption.
type CallOption interface {
	ReadOption
	applyCall(*callOptions)
}

// ReadOption configures one read.
type ReadOption interface{ applyRead(*readOptions) }

type callOptions struct {
	credentials []byte // nil for those of the client
	anyNode     bool
	nested      bool // the call belongs to an operation that is in flight already
	err         error
}

type readOptions struct {
	callOptions
	backward bool
	limit    int64
	pageSize int32 // 0 for the default
	rawLinks bool
	borrowed bool
	filter   *Filter
	err      error
}

type callOption func(*callOptions)

func (f callOption) applyCall(o *callOptions) { f(o) }
func (f callOption) applyRead(o *readOptions) { f(&o.callOptions) }

type readOption func(*readOptions)

func (f readOption) applyRead(o *readOptions) { f(o) }

// As sets the login and password for one call. They replace those of the client.
func As(user, password string) CallOption {
	b, err := messages.AppendCredentials(nil, user, password)
	return callOption(func(o *callOptions) {
		o.credentials = b
		if err != nil {
			o.err = argument("As: %w", err)
		}
	})
}

// AsToken sets a bearer token for one call, such as that of the user for whom a service acts. It replaces the
// credentials of the client, and may have 16 KiB. A subscription sends the same token after a reconnect, so use
// WithTokenFunc for one that outlives its token.
//
// Tokens work only with gRPC: over TCP, the call fails with ErrArgument. Without TLS they are sent only to a loopback
// address, and the call fails with ErrNotAuthenticated for any other.
func AsToken(token string) CallOption {
	token, err := secure.Token(token)
	var b []byte
	switch {
	case err != nil:
	case len(token) > tcpext.MaxToken:
		err = fmt.Errorf("the token has %d bytes, at most %d are allowed", len(token), tcpext.MaxToken)
	default:
		b = tcpext.TokenCredentials(token)
	}
	return callOption(func(o *callOptions) {
		o.credentials = b
		if err != nil {
			o.err = argument("AsToken: %w", err)
		}
	})
}

// checkToken removes a token that the protocol of the client cannot send, and sets the error.
func (c *Client) checkToken(o *callOptions) {
	if tcpext.IsToken(o.credentials) && !c.transport.Protocol().Tokens {
		o.credentials = nil
		o.err = argument("AsToken needs a target for gRPC, such as kurrentdb://host:%d; over TCP, use As with a password", DefaultHTTPPort)
	}
}

// RequireLeader sets whether only the leader of a cluster may handle the call. With false, the node that receives the
// request may handle it. It reads from its own copy, and forwards a write to the leader. Default: see
// WithRequireLeader.
func RequireLeader(yes bool) CallOption {
	return callOption(func(o *callOptions) { o.anyNode = !yes })
}

// Backward reads from newer to older events.
func Backward() ReadOption { return readOption(func(o *readOptions) { o.backward = true }) }

// Limit ends a sequence after n events. It must be at least 1. Default: no limit.
func Limit(n int64) ReadOption {
	return readOption(func(o *readOptions) {
		o.limit = n
		if n < 1 {
			o.err = argument("Limit must be at least 1, got %d", n)
		}
	})
}

// MaxPageSize is the largest number of events that a server returns in one page.
const MaxPageSize = 4096

// PageSize sets how many events the client requests at a time, from 1 to MaxPageSize. Default: 500, more while a long
// read is fast, and fewer if the events are large. Over TCP, the first page of a category that the client has not read yet has
// 40. A filter that leaves out most events makes the server or the client examine more than n at a time.
func PageSize(n int) ReadOption {
	return readOption(func(o *readOptions) {
		if n < 1 || n > MaxPageSize {
			o.err = argument("PageSize must be 1 to %d, got %d", MaxPageSize, n)
			return
		}
		o.pageSize = int32(n)
	})
}

// RawLinks returns links without the events that they point to. Default: the result has both, see ResolvedEvent.
func RawLinks() ReadOption { return readOption(func(o *readOptions) { o.rawLinks = true }) }

// Options combines several call options into one. Use it to pass a slice of CallOptions to a read, which takes
// ReadOptions.
func Options(opts ...CallOption) CallOption {
	return callOption(func(o *callOptions) {
		for _, opt := range opts {
			opt.applyCall(o)
		}
	})
}

// nestedRead returns the options for a read that belongs to an operation with the options opts. The operation is in
// flight already, so that the read does not count for WithMaxInFlight.
func nestedRead(opts []CallOption, more ...ReadOption) []ReadOption {
	nested := callOption(func(o *callOptions) { o.nested = true })
	return append([]ReadOption{Options(opts...), nested}, more...)
}

// defaultCall returns the options for a call without any.
func (c *Client) defaultCall() callOptions {
	return callOptions{anyNode: c.anyNode}
}

// callOptions returns the options for a call. It allocates nothing for a call without options, because the result
// escapes only when an option is applied.
func (c *Client) callOptions(opts []CallOption) (callOptions, error) {
	if len(opts) == 0 {
		return c.defaultCall(), nil
	}
	o := c.defaultCall()
	for _, opt := range opts {
		opt.applyCall(&o)
	}
	c.checkToken(&o)
	return o, o.err
}

// readOptions returns the options for a read of a stream.
func (c *Client) readOptions(stream string, opts []ReadOption) (readOptions, error) {
	o := readOptions{callOptions: c.defaultCall()}
	if len(opts) == 0 {
		return o, nil
	}
	applied := o // only this copy escapes
	for _, opt := range opts {
		opt.applyRead(&applied)
	}
	c.checkToken(&applied.callOptions)
	switch {
	case applied.err != nil:
		return applied, applied.err
	case applied.callOptions.err != nil:
		return applied, applied.callOptions.err
	case applied.filter != nil && stream != AllStreams:
		return applied, argument("a Filter can be used only with the stream %s", AllStreams)
	}
	return applied, nil
}
