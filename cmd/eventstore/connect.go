package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/admin"
	"github.com/goeventstore/eventstore/internal/pause"
	targets "github.com/goeventstore/eventstore/internal/target"
)

// The environment variables of the client commands.
const (
	urlVariable      = "GOEVENTSTORE_URL"
	passwordVariable = "GOEVENTSTORE_PASSWORD" //nolint:gosec // a name, not a password
)

// refusedLimit is how long a server may refuse connections without --timeout. The program then ends within two seconds.
const refusedLimit = 1500 * time.Millisecond

// connection has the flags that all client commands share.
type connection struct {
	Connect string        `placeholder:"TARGET" help:"Server to connect to: a target, or the name of a context (default: $$GOEVENTSTORE_URL, or else tcp://admin:changeit@127.0.0.1:1113)."`
	Timeout time.Duration `placeholder:"DURATION" help:"Wait this long for a server that refuses connections, such as 30s."`

	remote `kong:"-"`
}

// check resolves the flags.
func (c *connection) check() error { return c.checkWith("") }

// checkWith resolves the flags, with the address of the HTTP API if the user has given one.
func (c *connection) checkWith(httpURL string) error {
	if c.Timeout < 0 {
		return fmt.Errorf("--timeout must not be negative, got %v", c.Timeout)
	}
	c.wait = c.Timeout
	switch {
	case c.Connect != "":
		return c.resolve("--connect", c.Connect, httpURL)
	case os.Getenv(urlVariable) != "":
		return c.resolve(urlVariable, os.Getenv(urlVariable), httpURL)
	}
	err := c.resolve("--connect", "tcp://admin@127.0.0.1:1113", httpURL)
	c.target.Password = cmp.Or(c.target.Password, "changeit")
	return err
}

// remote is a server that a flag names.
type remote struct {
	target  eventstore.Target
	httpURL string        // of the HTTP API, without a login. "" if the user has not given it
	wait    time.Duration // for a server that refuses connections. 0 means refusedLimit

	dial func(ctx context.Context, network, addr string) (net.Conn, error) // nil, except in tests
}

// resolve sets the server from the value of a flag, which is a target or the name of a context. httpURL may be empty.
func (r *remote) resolve(flag, value, httpURL string) (err error) {
	var saved savedContext
	if contextName.MatchString(value) {
		if saved, err = findContext(value); err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
		value = saved.Target
	}
	if r.target, err = eventstore.ParseTarget(value); err != nil {
		return fmt.Errorf("%s: %w", flag, err)
	}
	if r.target.User != "" {
		r.target.Password = cmp.Or(r.target.Password, saved.Password, os.Getenv(passwordVariable))
	}
	r.httpURL = cmp.Or(httpURL, saved.HTTP)
	return checkHTTPURL(r.httpURL)
}

// checkHTTPURL returns an error unless text is empty or the address of an HTTP API.
func checkHTTPURL(text string) error {
	if text == "" {
		return nil
	}
	if _, isHTTP := targets.FromHTTP(text); !isHTTP || strings.Contains(text, "@") {
		return errors.New("--http must be an address without a login, such as http://host:2113")
	}
	if _, err := eventstore.ParseHTTPSide(text); err != nil {
		return fmt.Errorf("--http: %w", err)
	}
	return nil
}

// login asks for the password if the target has a user without one, and the standard input is a terminal.
func (r *remote) login(ctx context.Context, std streams) (err error) {
	if r.target.User != "" && r.target.Password == "" && std.inTerminal {
		r.target.Password, err = askPassword(ctx, std, fmt.Sprintf("Password of %s at %s", r.target.User, r.target.Addr))
	}
	return err
}

func (r *remote) dialOnce(ctx context.Context, network, addr string) (net.Conn, error) {
	if r.dial != nil {
		return r.dial(ctx, network, addr)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// connect returns a client that is connected. The client has no log, because scripts read what the commands print.
func (r *remote) connect(ctx context.Context, std streams, opts ...eventstore.Option) (*eventstore.Client, error) {
	if err := r.login(ctx, std); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.wait, 10*time.Second))
	defer cancel()

	// A server that is only slow gets all the time. One whose last answer is a refusal does not.
	var refusal atomic.Pointer[error]
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := r.dialOnce(ctx, network, addr)
		if ctx.Err() == nil {
			refusal.Store(&err)
		}
		return c, err
	}
	var gaveUp atomic.Pointer[error]
	if r.wait == 0 {
		defer time.AfterFunc(refusedLimit, func() {
			if err := refusal.Load(); err != nil && *err != nil {
				gaveUp.Store(err)
				cancel()
			}
		}).Stop()
	}
	opts = append([]eventstore.Option{eventstore.WithLogger(slog.New(slog.DiscardHandler)), eventstore.WithDialer(dial)}, opts...)
	client, err := eventstore.ConnectTarget(ctx, r.target, opts...)
	if cause := gaveUp.Load(); err != nil && cause != nil {
		return nil, fmt.Errorf("connect to %s: %w: start the server, check the target, or wait with --timeout 30s", r.target.Addr, *cause)
	}
	return client, err
}

// withClient calls f with a client that is connected.
func (r *remote) withClient(ctx context.Context, std streams, f func(*eventstore.Client) error, opts ...eventstore.Option) error {
	client, err := r.connect(ctx, std, opts...)
	if err != nil {
		return err
	}
	return errors.Join(f(client), client.Close())
}

// errNoHTTP says that the address of the HTTP API is not known.
var errNoHTTP = errors.New("the HTTP port is not known")

// httpTarget returns the target and the options for the HTTP API. It does not guess the HTTP port for a TCP port other
// than the default, because the login would then go to another server.
func (r *remote) httpTarget(ctx context.Context, std streams) (string, []eventstore.Option, error) {
	text := cmp.Or(r.httpURL, r.target.String())
	if host, port, _ := net.SplitHostPort(r.target.Addr); r.httpURL == "" && r.target.Scheme == "tcp" && port != "1113" {
		return "", nil, fmt.Errorf("%w for the server at %s: give its address, as in --http http://%s",
			errNoHTTP, r.target.Addr, net.JoinHostPort(host, "PORT"))
	}
	if err := r.login(ctx, std); err != nil {
		return "", nil, err
	}
	opts := []eventstore.Option{eventstore.WithDialer(r.dialOnce)}
	if r.target.User != "" {
		opts = append(opts, eventstore.WithCredentials(r.target.User, r.target.Password))
	}
	return text, opts, nil
}

// admin returns a client for the HTTP API. With --timeout it waits until the server accepts connections.
func (r *remote) admin(ctx context.Context, std streams) (*admin.Admin, error) {
	text, opts, err := r.httpTarget(ctx, std)
	if err != nil {
		return nil, err
	}
	side, err := eventstore.ParseHTTPSide(text, opts...)
	if err != nil {
		return nil, err
	}
	r.await(ctx, side.Addrs)
	return admin.New(text, opts...)
}

// await waits until one of the addresses accepts connections, at most as long as --timeout says. If none does, the
// next request reports why.
func (r *remote) await(ctx context.Context, addrs []string) {
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	for i := 0; ctx.Err() == nil; i++ {
		if c, err := r.dialOnce(ctx, "tcp", addrs[i%len(addrs)]); err == nil {
			_ = c.Close()
			return
		}
		_ = pause.For(ctx, 100*time.Millisecond)
	}
}
